"""Which replacement of its authority a client accepts from a server that it cannot verify."""

from datetime import timedelta

import pytest
from cryptography.hazmat.primitives.asymmetric import rsa

from tests.harness.company_ca import NOW
from trimast.auth.authority import Authority
from trimast.auth.replacement_proof import GRACE, find_replacement

OLD = Authority.create("blue", now=NOW - timedelta(days=2), days=1)
NEW = Authority.create("blue", now=NOW, days=365)
STRANGER = Authority.create("blue", now=NOW, days=365)
PROOF = OLD.appoint(NEW).proof_pem


@pytest.mark.parametrize("is_rsa", [False, True])
def test_a_stored_proof_is_believed_until_the_grace_period_ends(is_rsa: bool) -> None:
    key = rsa.generate_private_key(65537, 2048) if is_rsa else None
    old = Authority.create("blue", now=NOW - timedelta(days=2), days=1, key=key)
    loaded = Authority.load(NEW.certificate_pem, old.appoint(NEW).key_pem)
    offered = NEW.certificate_pem + STRANGER.certificate_pem + loaded.proof_pem
    assert find_replacement(offered, old.certificate_pem, NOW) == NEW.certificate_pem
    assert find_replacement(offered, old.certificate_pem, NOW + GRACE) is None


def test_nothing_else_is_accepted() -> None:
    for offered in (
        b"",
        PROOF,
        NEW.certificate_pem,
        NEW.certificate_pem + PROOF[:60],
        NEW.certificate_pem + STRANGER.appoint(NEW).proof_pem,
        STRANGER.certificate_pem + NEW.certificate_pem + PROOF,
    ):
        assert find_replacement(offered, OLD.certificate_pem, NOW) is None

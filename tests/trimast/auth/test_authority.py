"""Certificates of an authority: names, lifetime and signature."""

from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from cryptography import x509

from trimast.auth.authority import (
    CLOCK_SKEW,
    Authority,
    NoAuthority,
    Seal,
    authority_to_json,
    read_authority,
    sealed_authority,
)
from trimast.auth.certificates import facts_of
from trimast.auth.identity_directory import AUTHORITY_FILE, SEAL_FILE, TlsFilesRefused
from trimast.model.identity import Identity, IdentityKind

NOW = datetime(2030, 1, 1, tzinfo=UTC)
M1 = Identity("blue", IdentityKind.MASTER, "m1")


def test_a_certificate_has_the_name_and_lifetime_that_were_asked_for() -> None:
    authority = Authority.create("blue", now=NOW, days=100)
    made = x509.load_pem_x509_certificate(authority.issue(M1, now=NOW, days=5).certificate_pem)
    facts = facts_of(made)
    assert facts.identity == M1
    assert (facts.not_before, facts.not_after) == (NOW - CLOCK_SKEW, NOW + timedelta(days=5))
    is_authority = made.extensions.get_extension_for_class(x509.BasicConstraints).value.ca
    assert not is_authority


def test_no_certificate_is_valid_longer_than_its_authority() -> None:
    authority = Authority.create("blue", now=NOW, days=100)
    made = x509.load_pem_x509_certificate(authority.issue(M1, now=NOW, days=500).certificate_pem)
    assert facts_of(made).not_after == NOW + timedelta(days=100)


def test_an_authority_can_be_stored_and_loaded() -> None:
    authority = Authority.create("blue", now=NOW, days=100)
    again = Authority.load(authority.certificate_pem, authority.key_pem)
    made = x509.load_pem_x509_certificate(again.issue(M1, now=NOW, days=5).certificate_pem)
    made.verify_directly_issued_by(x509.load_pem_x509_certificate(authority.certificate_pem))


def test_the_certificate_of_an_authority_is_for_no_member() -> None:
    authority = Authority.create("blue", now=NOW, days=100)
    assert facts_of(x509.load_pem_x509_certificate(authority.certificate_pem)).identity is None


def test_other_certificates_are_refused_as_an_authority() -> None:
    authority, other = (Authority.create("blue", now=NOW, days=9) for _ in range(2))
    member = authority.issue(M1, now=NOW, days=5)
    for certificate_pem, key_pem in (
        (authority.certificate_pem, other.key_pem),
        (member.certificate_pem, member.key_pem),
        (b"nothing", authority.key_pem),
        (authority.certificate_pem, b"nothing"),
    ):
        with pytest.raises(NoAuthority):
            Authority.load(certificate_pem, key_pem)


SEAL = Seal(b"k" * 32)


def test_only_the_right_key_opens_it() -> None:
    authority = Authority.create("blue", now=datetime.now(UTC), days=9)
    certificate, sealed = sealed_authority(authority, SEAL)
    assert authority.key_pem not in sealed
    assert SEAL.open(sealed) == authority.key_pem
    assert certificate == authority.certificate_pem
    with pytest.raises(TlsFilesRefused, match="not that of this cluster"):
        Seal(b"x" * 32).open(sealed)


def test_the_key_is_in_a_file(tmp_path: Path) -> None:
    with pytest.raises(TlsFilesRefused, match="cannot be read"):
        Seal.in_directory(tmp_path)
    (tmp_path / SEAL_FILE).write_bytes(b"short")
    with pytest.raises(TlsFilesRefused, match="is damaged"):
        Seal.in_directory(tmp_path)
    (tmp_path / SEAL_FILE).write_bytes(SEAL.key)
    assert Seal.in_directory(tmp_path).key == SEAL.key


def test_a_copy_of_the_authority_is_kept_beside_the_certificate(tmp_path: Path) -> None:
    assert read_authority(tmp_path) is None
    (tmp_path / AUTHORITY_FILE).write_bytes(authority_to_json(b"certificate", b"sealed"))
    assert read_authority(tmp_path) == (b"certificate", b"sealed")
    (tmp_path / AUTHORITY_FILE).write_bytes(b"{}")
    assert read_authority(tmp_path) is None

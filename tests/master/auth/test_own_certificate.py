"""A master renews its own certificate."""

from datetime import UTC, datetime, timedelta
from pathlib import Path

from cryptography import x509

from trimast.auth.authority import Authority, Seal, authority_to_json, sealed_authority
from trimast.auth.identity_directory import AUTHORITY_FILE, write_identity
from trimast.auth.own_identity import OwnIdentity
from trimast.master.auth.certificates import refresh_certificate
from trimast.model.access import AuthorityRecord
from trimast.model.identity import Identity, IdentityKind

NOW = datetime.now(UTC)
SEAL = Seal(b"k" * 32)
M1 = Identity("blue", IdentityKind.MASTER, "m1")


def a_master(directory: Path, authority: Authority, begins: datetime) -> OwnIdentity:
    issued = authority.issue(M1, now=begins, days=90)
    write_identity(
        directory,
        authorities_pem=authority.certificate_pem,
        certificate_pem=issued.certificate_pem,
        key_pem=issued.key_pem,
    )
    kept = authority_to_json(*sealed_authority(authority, SEAL))
    (directory / AUTHORITY_FILE).write_bytes(kept)
    return OwnIdentity(directory)


def test_a_certificate_that_has_expired_is_renewed_without_any_other_master(tmp_path: Path) -> None:
    authority = Authority.create("blue", now=NOW - timedelta(days=400), days=999)
    own = a_master(tmp_path, authority, NOW - timedelta(days=300))
    assert own.facts.not_after < NOW
    key = own.public_key
    refresh_certificate(own, SEAL, ())
    assert own.facts.not_after > NOW + timedelta(days=80)
    assert (own.identity, own.public_key, own.version) == (M1, key, 1)
    refresh_certificate(own, SEAL, ())
    assert own.version == 1, "it is fresh"


def test_a_certificate_from_the_future_is_renewed(tmp_path: Path) -> None:
    """The clock of the master was wrong when it signed its last one."""
    own = a_master(tmp_path, Authority.create("blue", now=NOW, days=999), NOW + timedelta(days=60))
    assert not own.is_valid()
    refresh_certificate(own, SEAL, ())
    assert own.is_valid()
    assert own.facts.not_after < NOW + timedelta(days=91)


def test_a_clock_beyond_the_time_of_the_authority_changes_nothing(tmp_path: Path) -> None:
    authority = Authority.create("blue", now=NOW - timedelta(days=99), days=98)
    own = a_master(tmp_path, authority, NOW - timedelta(days=98))
    refresh_certificate(own, SEAL, ())
    assert own.version == 0


def test_another_authority_signs_as_soon_as_the_registry_says_so(tmp_path: Path) -> None:
    old, new = (Authority.create("blue", now=NOW, days=99) for _ in range(2))
    own = a_master(tmp_path, old, NOW)
    before, after = (AuthorityRecord(*sealed_authority(each, SEAL)) for each in (old, new))
    refresh_certificate(own, SEAL, (before, after))
    assert own.authorities_pem == old.certificate_pem + new.certificate_pem
    issuer = x509.load_pem_x509_certificate(old.certificate_pem)
    own_certificate = x509.load_pem_x509_certificate((tmp_path / "cert.pem").read_bytes())
    own_certificate.verify_directly_issued_by(issuer)
    refresh_certificate(own, SEAL, (after, before))
    own_certificate = x509.load_pem_x509_certificate((tmp_path / "cert.pem").read_bytes())
    own_certificate.verify_directly_issued_by(x509.load_pem_x509_certificate(new.certificate_pem))


def test_an_authority_that_is_kept_offline_changes_nothing(tmp_path: Path) -> None:
    authority = Authority.create("blue", now=NOW - timedelta(days=400), days=999)
    own = a_master(tmp_path, authority, NOW - timedelta(days=50))
    (tmp_path / AUTHORITY_FILE).unlink()
    refresh_certificate(own, SEAL, ())
    assert own.version == 0

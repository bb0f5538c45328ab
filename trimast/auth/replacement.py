"""Chooses the next authority of a cluster, and stages the replacement of an expired one."""

from datetime import UTC, datetime
from pathlib import Path
from typing import Final

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from trimast.auth.authority import (
    AUTHORITY_DAYS,
    Authority,
    NoAuthority,
    Seal,
    authority_to_json,
    is_generated,
    read_authority,
    sealed_authority,
)
from trimast.auth.identity_directory import REPLACEMENT_FILE, TlsFilesRefused, write_private
from trimast.auth.intermediate import import_authority
from trimast.auth.replacement_proof import find_replacement
from trimast.model.access import AuthorityRecord

_P256_ORDER: Final = 0xFFFFFFFF00000000FFFFFFFFFFFFFFFFBCE6FAADA7179E84F3B9CAC2FC632551
_SEED_BYTES: Final = 40


def choose_next_authority(
    cluster: str,
    current_pem: bytes,
    files: tuple[bytes, bytes] | None,
    *,
    generate: bool,
    now: datetime,
    key: ec.EllipticCurvePrivateKey | None = None,
) -> Authority:
    """Return the authority that an operator asks for. It may block. Raises NoAuthority.

    Args:
        files: The chain and the key of the operator's next CA, if any.
        generate: Create an authority even if the current one is the operator's.
        key: The key of a created authority, or None for a random one.
    """
    if files is not None:
        try:
            return import_authority(cluster, *files, now=now)
        except NoAuthority as error:
            raise NoAuthority(f"cannot use this CA: {error}") from error
    if generate or is_generated(current_pem):
        return Authority.create(cluster, now=now, days=AUTHORITY_DAYS, key=key)
    raise NoAuthority(
        "this cluster uses your own CA: pass the next one with --ca-cert and --ca-key, or "
        "switch to a CA that the cluster creates with --generate"
    )


def derive_next_key(expired: Authority, seal: Seal) -> ec.EllipticCurvePrivateKey:
    """Return the same new key on every master, since they cannot connect to agree on one.

    Source: FIPS 186-5, appendix A.2.1, with bits from HKDF (RFC 5869).
    """
    purpose = b"Trimast: the replacement of " + expired.certificate_pem
    seed = HKDF(hashes.SHA256(), _SEED_BYTES, salt=seal.key, info=purpose).derive(expired.key_pem)
    scalar = int.from_bytes(seed) % (_P256_ORDER - 1) + 1
    return ec.derive_private_key(scalar, ec.SECP256R1())


def stage_replacement(directory: Path, seal: Seal, replacement: Authority) -> None:
    """Leave an appointed authority for the master with this identity directory. Raises OSError."""
    stored = authority_to_json(*sealed_authority(replacement, seal))
    write_private(directory / REPLACEMENT_FILE, stored)


def read_replacement(directory: Path, seal: Seal, expired: Authority) -> AuthorityRecord | None:
    """Return the staged replacement of this authority, or None.

    Raises:
        TlsFilesRefused, NoAuthority: The file belongs to another cluster, or is damaged.
    """
    stored = read_authority(directory, REPLACEMENT_FILE)
    if stored is None:
        return None
    record = AuthorityRecord(*stored)
    if not open_authority(record, seal).replaces(expired):
        return None
    return record


def has_successor_of(directory: Path, trusted_pem: bytes) -> bool:
    """Return whether a client that trusts these authorities accepts a master's replacement."""
    stored = read_authority(directory)
    if stored is None:
        return False
    try:
        authority = open_authority(AuthorityRecord(*stored), Seal.in_directory(directory))
        offered_pem = authority.certificate_pem + authority.proof_pem
        return find_replacement(offered_pem, trusted_pem, datetime.now(UTC)) is not None
    except TlsFilesRefused, ValueError:
        return False


def open_authority(record: AuthorityRecord, seal: Seal) -> Authority:
    """Decrypt an authority, or raise TlsFilesRefused or NoAuthority."""
    return Authority.load(record.certificate_pem, seal.open(record.sealed_key))

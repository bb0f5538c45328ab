"""Reads and checks a member's certificate files.

Without these checks, an error would only appear as failed handshakes on other machines.
"""

import hashlib
import os
import stat
from datetime import datetime
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric.types import CertificatePublicKeyTypes
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from msgspec import Struct

from trimast.auth.identity_directory import TlsFilesRefused
from trimast.model.identity import Identity, identity_from_uris

_FOR_GROUP_AND_OTHERS: Final = stat.S_IRWXG | stat.S_IRWXO


class CertificateFacts(Struct, frozen=True):
    """The identity and validity of a certificate. `identity` is None unless it has exactly one."""

    identity: Identity | None
    not_before: datetime
    not_after: datetime


def check_files(
    *, ca: Path, certificate: Path, key: Path, own: Identity, now: datetime
) -> CertificateFacts:
    """Check that the files are readable, valid now, match each other, and belong to `own`.

    Raises:
        TlsFilesRefused: A check failed.
    """
    authorities = read_certificates(ca)
    chain = read_certificates(certificate)
    _check_key(key, certificate, chain[0])
    facts = facts_of(chain[0])
    if facts.identity != own:
        whose = "no member of a Trimast cluster"
        if facts.identity is not None:
            whose = str(facts.identity)
        raise TlsFilesRefused(f"{certificate} belongs to {whose}, and this is {own}")
    _check_validity(certificate, facts, now)
    issuers = [
        authority
        for authority in authorities
        if any(is_issued_by(link, authority) for link in chain)
    ]
    if not issuers:
        raise TlsFilesRefused(f"{certificate} was not issued by the authority in {ca}")
    for issuer in issuers:
        _check_validity(ca, facts_of(issuer), now)
    return facts


def read_certificates(path: Path) -> list[x509.Certificate]:
    """Read all certificates of a file.

    Raises:
        TlsFilesRefused: The file cannot be read or contains no certificate.
    """
    try:
        return x509.load_pem_x509_certificates(_content(path)[0])
    except ValueError as error:
        raise TlsFilesRefused(f"{path} is not a PEM certificate: {error}") from error


def facts_of(certificate: x509.Certificate) -> CertificateFacts:
    return CertificateFacts(
        identity_from_uris(uris_of(certificate)),
        certificate.not_valid_before_utc,
        certificate.not_valid_after_utc,
    )


def key_digest(key: CertificatePublicKeyTypes) -> bytes:
    """Return the SHA-256 of a public key, by which the cluster recognizes identities."""
    encoded = key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    return hashlib.sha256(encoded).digest()


def uris_of(certificate: x509.Certificate) -> list[str]:
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName)
    except (
        x509.ExtensionNotFound,
        x509.DuplicateExtension,
        x509.UnsupportedGeneralNameType,
        ValueError,
    ):
        return []
    return names.value.get_values_for_type(x509.UniformResourceIdentifier)


def _check_key(path: Path, certificate: Path, leaf: x509.Certificate) -> None:
    content, status = _content(path)
    if not is_private(status):
        raise TlsFilesRefused(
            f"{path} is readable by other users (mode {stat.S_IMODE(status.st_mode):04o}); "
            f"chmod 600 {path}, and create a new key if others may have read it"
        )
    try:
        key = serialization.load_pem_private_key(content, password=None)
    except (ValueError, TypeError, UnsupportedAlgorithm) as error:
        raise TlsFilesRefused(f"{path} is not a PEM key without a password: {error}") from error
    if key.public_key() != leaf.public_key():
        raise TlsFilesRefused(f"{path} is not the key of {certificate}")


def is_private(status: os.stat_result) -> bool:
    """Return whether a key file has safe permissions.

    As in PostgreSQL, a file that root owns may be readable by the group of a non-root process.
    Kubernetes mounts secrets that way with `fsGroup`.
    """
    from_root = status.st_uid == 0 and os.geteuid() != 0
    allowed = stat.S_IRGRP if from_root else 0
    return not status.st_mode & _FOR_GROUP_AND_OTHERS & ~allowed


def _check_validity(path: Path, facts: CertificateFacts, now: datetime) -> None:
    if now >= facts.not_after:
        raise TlsFilesRefused(f"{path} expired at {facts.not_after:%Y-%m-%d %H:%M} UTC")
    if now < facts.not_before:
        raise TlsFilesRefused(
            f"{path} is valid from {facts.not_before:%Y-%m-%d %H:%M} UTC on; "
            f"the clock here says {now:%Y-%m-%d %H:%M}"
        )


def is_issued_by(certificate: x509.Certificate, issuer: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(issuer)
    except ValueError, TypeError, InvalidSignature, UnsupportedAlgorithm:
        return False
    return True


def _content(path: Path) -> tuple[bytes, os.stat_result]:
    """Return the content and the status of a file, both from the same descriptor."""
    try:
        with path.open("rb") as file:
            return file.read(), os.fstat(file.fileno())
    except OSError as error:
        raise TlsFilesRefused(f"{path} cannot be read: {error.strerror}") from error

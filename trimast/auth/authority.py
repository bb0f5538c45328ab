"""The cluster's certificate authority, and the encryption of its private key."""

import json
import os
from dataclasses import dataclass
from datetime import datetime, timedelta
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.asymmetric.types import CertificatePublicKeyTypes
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from trimast.auth.identity_directory import AUTHORITY_FILE, SEAL_FILE, TlsFilesRefused
from trimast.model.identity import MEMBER_HOST, Identity, IdentityKind, host_name_of, is_name

CLOCK_SKEW: Final = timedelta(days=2)
"""Certificates are backdated by this much, since clocks may be off by a time zone or a day."""
_URI_OF_AUTHORITY: Final = "trimast://"


DAYS: Final = {IdentityKind.MASTER: 90, IdentityKind.AGENT: 30, IdentityKind.USER: 30}
"""The lifetime of certificates. They are renewed after half of it."""
AUTHORITY_DAYS: Final = 3650


class NoAuthority(Exception):
    """The certificate and key are not those of a valid certificate authority."""


@dataclass(frozen=True, slots=True)
class Issued:
    """A certificate and its private key, both in PEM format."""

    certificate_pem: bytes
    key_pem: bytes


class Authority:
    def __init__(self, certificate: x509.Certificate, key: ec.EllipticCurvePrivateKey) -> None:
        self._certificate = certificate
        self._key = key
        self.cluster: Final = _cluster_of(certificate)

    @classmethod
    def create(cls, cluster: str, *, now: datetime, days: int) -> "Authority":
        assert is_name(cluster)
        key = new_key()
        name = _subject("Trimast authority", cluster)
        uri = x509.UniformResourceIdentifier(_URI_OF_AUTHORITY + cluster)
        builder = _builder(name, name, key.public_key(), now, now + timedelta(days=days))
        certificate = (
            builder.add_extension(x509.BasicConstraints(ca=True, path_length=0), critical=True)
            .add_extension(_key_usage(signs_certificates=True), critical=True)
            .add_extension(x509.SubjectAlternativeName([uri]), critical=False)
            .sign(key, hashes.SHA256())
        )
        return cls(certificate, key)

    @classmethod
    def load(cls, certificate_pem: bytes, key_pem: bytes) -> "Authority":
        """Load an authority that `create` made, or raise NoAuthority."""
        try:
            certificate = x509.load_pem_x509_certificate(certificate_pem)
            key = serialization.load_pem_private_key(key_pem, password=None)
        except (ValueError, TypeError) as error:
            raise NoAuthority(str(error)) from error
        if not isinstance(key, ec.EllipticCurvePrivateKey):
            raise NoAuthority("its key is not an elliptic-curve key")
        if key.public_key() != certificate.public_key():
            raise NoAuthority("the key does not match the certificate")
        return cls(certificate, key)

    @property
    def certificate_pem(self) -> bytes:
        return self._certificate.public_bytes(serialization.Encoding.PEM)

    @property
    def key_pem(self) -> bytes:
        return key_to_pem(self._key)

    def issue(self, identity: Identity, *, now: datetime, days: int) -> Issued:
        """Create a key and its certificate."""
        key = new_key()
        certificate = self.certify(identity, key.public_key(), now=now, days=days)
        return Issued(certificate, key_to_pem(key))

    def certify(
        self, identity: Identity, key: CertificatePublicKeyTypes, *, now: datetime, days: int
    ) -> bytes:
        """Return a PEM certificate for the key that expires no later than the authority.

        Raises:
            NoAuthority: The authority has expired, or the clock is wrong.
        """
        until = min(now + timedelta(days=days), self._certificate.not_valid_after_utc)
        if until <= now:
            raise NoAuthority(f"it has expired at {until}, and the clock says {now}")
        subject = _subject(f"Trimast {identity.kind}", identity.name)
        names: list[x509.GeneralName] = [x509.UniformResourceIdentifier(str(identity))]
        if identity.kind is not IdentityKind.USER:
            names += [x509.DNSName(host_name_of(identity.kind)), x509.DNSName(MEMBER_HOST)]
        builder = _builder(subject, self._certificate.subject, key, now, until)
        certificate = (
            builder.add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
            .add_extension(_key_usage(signs_certificates=False), critical=True)
            .add_extension(x509.ExtendedKeyUsage(_BOTH_SIDES), critical=False)
            .add_extension(x509.SubjectAlternativeName(names), critical=False)
            .add_extension(
                x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key()),
                critical=False,
            )
            .sign(self._key, hashes.SHA256())
        )
        return certificate.public_bytes(serialization.Encoding.PEM)


def new_key() -> ec.EllipticCurvePrivateKey:
    return ec.generate_private_key(ec.SECP256R1())


def key_to_pem(key: ec.EllipticCurvePrivateKey) -> bytes:
    return key.private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.NoEncryption(),
    )


_BOTH_SIDES: Final = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
"""Masters need both: the one with the lower id is the TLS client."""


def _cluster_of(certificate: x509.Certificate) -> str:
    try:
        names = certificate.extensions.get_extension_for_class(x509.SubjectAlternativeName).value
        [uri] = names.get_values_for_type(x509.UniformResourceIdentifier)
    except (x509.ExtensionNotFound, ValueError) as error:
        raise NoAuthority("it contains no cluster name") from error
    cluster = uri.removeprefix(_URI_OF_AUTHORITY)
    if not is_name(cluster):
        raise NoAuthority(f"it belongs to {uri!r}")
    return cluster


def _builder(
    subject: x509.Name,
    issuer: x509.Name,
    key: CertificatePublicKeyTypes,
    now: datetime,
    until: datetime,
) -> x509.CertificateBuilder:
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(now - CLOCK_SKEW)
        .not_valid_after(until)
        .add_extension(x509.SubjectKeyIdentifier.from_public_key(key), critical=False)
    )


def _subject(organization: str, name: str) -> x509.Name:
    return x509.Name(
        [
            x509.NameAttribute(NameOID.ORGANIZATION_NAME, organization),
            x509.NameAttribute(NameOID.COMMON_NAME, name),
        ]
    )


def _key_usage(*, signs_certificates: bool) -> x509.KeyUsage:
    return x509.KeyUsage(
        digital_signature=not signs_certificates,
        content_commitment=False,
        key_encipherment=False,
        data_encipherment=False,
        key_agreement=False,
        key_cert_sign=signs_certificates,
        crl_sign=signs_certificates,
        encipher_only=False,
        decipher_only=False,
    )


KEY_BYTES: Final = 32
_NONCE_BYTES: Final = 12


class Seal:
    """Encrypts secrets with a 32-byte key that only the masters have, each in a file."""

    def __init__(self, key: bytes) -> None:
        self.key: Final = key
        self._cipher = AESGCM(key)

    @classmethod
    def in_directory(cls, directory: Path) -> "Seal":
        """Load the seal from an identity directory, or raise TlsFilesRefused."""
        path = directory / SEAL_FILE
        try:
            key = path.read_bytes()
        except OSError as error:
            raise TlsFilesRefused(f"{path} cannot be read: {error.strerror}") from error
        if len(key) != KEY_BYTES:
            raise TlsFilesRefused(f"{path} is damaged: copy it from another master")
        return cls(key)

    def close(self, secret: bytes) -> bytes:
        nonce = os.urandom(_NONCE_BYTES)
        return nonce + self._cipher.encrypt(nonce, secret, None)

    def open(self, sealed: bytes) -> bytes:
        """Decrypt a secret. Raise TlsFilesRefused if another key has sealed it."""
        try:
            return self._cipher.decrypt(sealed[:_NONCE_BYTES], sealed[_NONCE_BYTES:], None)
        except (InvalidTag, ValueError) as error:
            raise TlsFilesRefused(
                f"{SEAL_FILE} is not that of this cluster: copy it from another master"
            ) from error


def sealed_authority(authority: Authority, seal: Seal) -> tuple[bytes, bytes]:
    """Return the certificate and the encrypted key of the authority."""
    return authority.certificate_pem, seal.close(authority.key_pem)


def authority_to_json(certificate_pem: bytes, sealed_key: bytes) -> bytes:
    """Return the contents of AUTHORITY_FILE."""
    certificate = certificate_pem.decode("ascii")
    return json.dumps({"certificate": certificate, "sealed_key": sealed_key.hex()}).encode()


def read_authority(directory: Path) -> tuple[bytes, bytes] | None:
    """Return the certificate and the encrypted key, or None if there is no usable file."""
    try:
        document = json.loads((directory / AUTHORITY_FILE).read_bytes())
        return document["certificate"].encode("ascii"), bytes.fromhex(document["sealed_key"])
    except (OSError, ValueError, KeyError, TypeError):
        return None

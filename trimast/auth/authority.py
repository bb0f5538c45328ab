"""The cluster's certificate authority, and the encryption of its private key."""

import json
import os
import re
from collections.abc import Iterable
from datetime import datetime, timedelta
from ipaddress import ip_address
from pathlib import Path
from typing import Final

from cryptography import x509
from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.asymmetric.types import CertificatePublicKeyTypes
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID
from msgspec import Struct

from trimast.auth.certificates import uris_of
from trimast.auth.expiry import EXPIRED_AUTHORITY_REMEDY
from trimast.auth.identity_directory import AUTHORITY_FILE, SEAL_FILE, TlsFilesRefused
from trimast.auth.replacement_proof import extract_proof, is_successor_of, sign_proof
from trimast.model.access import Grant, Level
from trimast.model.identity import MEMBER_HOST, Identity, IdentityKind, host_name_of, is_name

CLOCK_SKEW: Final = timedelta(days=2)
"""Certificates are backdated by this much, since clocks may be off by a time zone or a day."""
_URI_OF_AUTHORITY: Final = "trimast://"


DAYS: Final = {IdentityKind.MASTER: 90, IdentityKind.AGENT: 30, IdentityKind.USER: 30}
"""The lifetime of certificates. They are renewed after half of it."""
AUTHORITY_DAYS: Final = 3650
_DNS_NAME: Final = re.compile(r"[a-z0-9-]+(\.[a-z0-9-]+)*")

SigningKey = ec.EllipticCurvePrivateKey | rsa.RSAPrivateKey


def lifetime_days(kind: IdentityKind, grant: Grant | None) -> int:
    """Return the lifetime of a certificate. That of a viewer lasts as long as the authority.

    Viewers are programs such as Prometheus and Traefik, which read certificate files but cannot
    renew them. Revocation does not depend on expiry: see `IdentityRecord`.
    """
    is_viewer = kind is IdentityKind.USER and grant is not None and grant.level is Level.VIEWER
    if is_viewer:
        return AUTHORITY_DAYS
    return DAYS[kind]


class NoAuthority(ValueError):
    """The certificate and key are not those of a valid certificate authority."""


class Issued(Struct, frozen=True):
    """A certificate and its private key, both in PEM format."""

    certificate_pem: bytes
    key_pem: bytes


class Authority:
    """A CA that the cluster has created, or an intermediate CA of the operator.

    The cluster trusts only `certificate`, never its issuers, so nothing else that those have signed
    is accepted as an identity.

    Args:
        issuers: The chain above `certificate`, in order.
        proof_pem: The signature of the authority that this one has replaced without a
            rotation, or b"".
    """

    def __init__(
        self,
        certificate: x509.Certificate,
        key: SigningKey,
        issuers: tuple[x509.Certificate, ...] = (),
        proof_pem: bytes = b"",
    ) -> None:
        self.proof_pem: Final = proof_pem
        self._certificate = certificate
        self._key = key
        self._chain = (certificate, *issuers)

    @classmethod
    def create(
        cls, cluster: str, *, now: datetime, days: int, key: SigningKey | None = None
    ) -> Authority:
        assert is_name(cluster)
        key = key or new_key()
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
    def load(cls, certificate_pem: bytes, key_pem: bytes) -> Authority:
        """Load an authority from its `certificate_pem` and `key_pem`, or raise NoAuthority."""
        try:
            certificate = x509.load_pem_x509_certificate(certificate_pem)
            # Validating an RSA key would block the event loop, and was done at the import.
            key = serialization.load_pem_private_key(
                key_pem, password=None, unsafe_skip_rsa_key_validation=True
            )
            issuers: list[x509.Certificate] = []
            if b"BEGIN CERTIFICATE" in key_pem:
                issuers = x509.load_pem_x509_certificates(key_pem)
        except (ValueError, TypeError) as error:
            raise NoAuthority(str(error)) from error
        if not isinstance(key, SigningKey):
            raise NoAuthority("its key is neither an RSA nor an elliptic-curve key")
        if key.public_key() != certificate.public_key():
            raise NoAuthority("the key does not match the certificate")
        constraints = extension_of(certificate, x509.BasicConstraints)
        if constraints is None or not constraints.ca:
            raise NoAuthority("the certificate is not that of a CA")
        return cls(certificate, key, tuple(issuers), extract_proof(key_pem))

    def appoint(self, replacement: Authority) -> Authority:
        """Return the replacement with a replacement proof. This authority may have expired."""
        certificate, *issuers = replacement._chain
        proof_pem = sign_proof(self._key, certificate)
        return Authority(certificate, replacement._key, tuple(issuers), proof_pem)

    def replaces(self, former: Authority) -> bool:
        """Return whether `former` has appointed this authority."""
        return is_successor_of(self.certificate_pem + self.proof_pem, former._certificate)

    @property
    def certificate_pem(self) -> bytes:
        """The one certificate that the processes of the cluster trust."""
        return _to_pem([self._certificate])

    @property
    def key_pem(self) -> bytes:
        """The key, the untrusted issuers and the replacement proof, which only signers need."""
        return key_to_pem(self._key) + _to_pem(self._chain[1:]) + self.proof_pem

    @property
    def not_after(self) -> datetime:
        """The time at which the first certificate of the chain expires."""
        return min(certificate.not_valid_after_utc for certificate in self._chain)

    def select_host_names(self, hosts: Iterable[str]) -> list[x509.GeneralName]:
        """Return the names for those hosts that the name constraints of the chain permit.

        A single forbidden name would invalidate the whole certificate.
        """
        names = filter(None, map(_to_host_name, hosts))
        limits = list(filter(None, (extension_of(c, x509.NameConstraints) for c in self._chain)))
        return [name for name in names if all(_is_permitted(name, limit) for limit in limits)]

    def issue(self, identity: Identity, *, now: datetime, days: int) -> Issued:
        """Create a key and its certificate."""
        key = new_key()
        certificate = self.certify(identity, key.public_key(), now=now, days=days)
        return Issued(certificate, key_to_pem(key))

    def certify(
        self,
        identity: Identity,
        key: CertificatePublicKeyTypes,
        *,
        now: datetime,
        days: int,
        hosts: Iterable[str] = (),
        not_after: datetime | None = None,
    ) -> bytes:
        """Return a PEM certificate that expires no later than the authority, and its chain.

        Args:
            hosts: Addresses and DNS names by which clients such as browsers verify the server.
            not_after: A time that the certificate must not outlast, whatever `days` is.

        Raises:
            NoAuthority: The authority has expired, or the clock is wrong.
        """
        until = min(now + timedelta(days=days), self.not_after)
        if until <= now:
            raise NoAuthority(
                f"it has expired at {until}, and the clock says {now}; {EXPIRED_AUTHORITY_REMEDY}"
            )
        if not_after is not None:
            until = min(until, not_after)
        subject = _subject(f"Trimast {identity.kind}", identity.name)
        names: list[x509.GeneralName] = [x509.UniformResourceIdentifier(str(identity))]
        # Without any DNS name, OpenSSL applies name constraints to a user name that has a dot.
        names.append(x509.DNSName(host_name_of(identity.kind)))
        if identity.kind is not IdentityKind.USER:
            names.append(x509.DNSName(MEMBER_HOST))
        names = list(dict.fromkeys(names + self.select_host_names(hosts)))
        builder = _builder(subject, self._certificate.subject, key, now, until)
        certificate = (
            builder.add_extension(x509.BasicConstraints(ca=False, path_length=None), critical=True)
            .add_extension(_key_usage(signs_certificates=False), critical=True)
            .add_extension(x509.ExtendedKeyUsage(_BOTH_SIDES), critical=False)
            .add_extension(x509.SubjectAlternativeName(names), critical=False)
            .add_extension(self._key_identifier(), critical=False)
            .sign(self._key, hashes.SHA256())
        )
        intermediates = [link for link in self._chain if link.issuer != link.subject]
        return _to_pem([certificate, *intermediates])

    def _key_identifier(self) -> x509.AuthorityKeyIdentifier:
        identifier = extension_of(self._certificate, x509.SubjectKeyIdentifier)
        if identifier is None:
            return x509.AuthorityKeyIdentifier.from_issuer_public_key(self._key.public_key())
        return x509.AuthorityKeyIdentifier.from_issuer_subject_key_identifier(identifier)


def new_key() -> ec.EllipticCurvePrivateKey:
    return ec.generate_private_key(ec.SECP256R1())


def key_to_pem(key: SigningKey) -> bytes:
    return key.private_bytes(
        serialization.Encoding.PEM,
        serialization.PrivateFormat.PKCS8,
        serialization.NoEncryption(),
    )


_BOTH_SIDES: Final = [ExtendedKeyUsageOID.SERVER_AUTH, ExtendedKeyUsageOID.CLIENT_AUTH]
"""Masters need both: the one with the lower id is the TLS client."""


def extension_of[ExtensionT: x509.ExtensionType](
    certificate: x509.Certificate, kind: type[ExtensionT]
) -> ExtensionT | None:
    try:
        return certificate.extensions.get_extension_for_class(kind).value
    except x509.ExtensionNotFound:
        return None


def is_generated(certificate_pem: bytes) -> bool:
    """Return whether a cluster has created this authority, rather than an operator."""
    uris = uris_of(x509.load_pem_x509_certificate(certificate_pem))
    return any(uri.startswith(_URI_OF_AUTHORITY) for uri in uris)


def _to_pem(certificates: Iterable[x509.Certificate]) -> bytes:
    return b"".join(
        certificate.public_bytes(serialization.Encoding.PEM) for certificate in certificates
    )


def _to_host_name(host: str) -> x509.GeneralName | None:
    """Return the name for a host, or None if no client can connect to it."""
    try:
        address = ip_address(host.strip("[]").partition("%")[0])
    except ValueError:
        name = host.lower().rstrip(".")
        if not _DNS_NAME.fullmatch(name):
            return None
        return x509.DNSName(name)
    if address.is_unspecified:
        return None
    return x509.IPAddress(address)


def _is_permitted(name: x509.GeneralName, constraints: x509.NameConstraints) -> bool:
    """Apply name constraints to an address or DNS name. Source: RFC 5280, section 4.2.1.10."""

    def match(subtrees: Iterable[x509.GeneralName] | None) -> list[bool]:
        return [
            _is_within(name, subtree) for subtree in subtrees or () if type(subtree) is type(name)
        ]

    permitted = match(constraints.permitted_subtrees)
    return (not permitted or any(permitted)) and not any(match(constraints.excluded_subtrees))


def _is_within(name: x509.GeneralName, subtree: x509.GeneralName) -> bool:
    if isinstance(name, x509.IPAddress):
        return name.value in subtree.value
    domain = subtree.value.lower()
    return not domain or name.value == domain or name.value.endswith("." + domain.lstrip("."))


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
    """Encrypts secrets with a 32-byte key that only the masters have, each in a file.

    Attributes:
        former_keys: Replaced keys, which only decrypt.
    """

    def __init__(self, key: bytes, former_keys: tuple[bytes, ...] = ()) -> None:
        self.key: Final = key
        self.former_keys: Final = former_keys
        self._cipher = AESGCM(key)

    @classmethod
    def in_directory(cls, directory: Path) -> Seal:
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
            if self.former_keys:
                return Seal(self.former_keys[0], self.former_keys[1:]).open(sealed)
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


def read_authority(directory: Path, name: str = AUTHORITY_FILE) -> tuple[bytes, bytes] | None:
    """Return the certificate and the encrypted key, or None if there is no usable file."""
    try:
        document = json.loads((directory / name).read_bytes())
        return document["certificate"].encode("ascii"), bytes.fromhex(document["sealed_key"])
    except OSError, ValueError, KeyError, TypeError:
        return None

"""Authenticates clients by their certificates, and checks for expiry and revocation."""

from collections.abc import Callable
from datetime import datetime
from functools import lru_cache
from typing import Final, Protocol

from cryptography import x509
from msgspec import Struct

from trimast.auth.certificates import facts_of, is_issued_by, key_digest
from trimast.auth.principal import Principal, RulesMissing, Unidentified
from trimast.model.access import FULL_ACCESS, Grant
from trimast.model.identity import Identity, IdentityKind

CERTIFICATES_MAX: Final = 20_000
"""The size of the certificate cache. Parsing takes 50 times as long as a lookup."""


class KnownIdentities(Protocol):
    """The identities and permissions that the cluster has given."""

    @property
    def has_rules(self) -> bool:
        """Whether this process has received the access rules of its cluster."""

    @property
    def authorities_pem(self) -> bytes:
        """The authorities that are trusted now, or b"" if only TLS knows them."""

    def knows(self, kind: IdentityKind, name: str, key: bytes) -> bool:
        """Return whether a certificate for this name and key is accepted."""

    def grant_of(self, client: str) -> Grant | None: ...


class ParsedCertificate(Struct):
    """A certificate with the facts that are slow to derive. Open calls keep theirs."""

    encoded: bytes
    identity: Identity | None
    key: bytes
    not_after: datetime
    issuer_key: bytes | None = None
    """The key whose signature was verified, so that a rotation need not verify it again."""


class Identifier:
    """Authenticates certificates. Those of other clusters are rejected, even from the same CA."""

    def __init__(self, cluster: str, known: KnownIdentities, now: Callable[[], datetime]) -> None:
        self._cluster = cluster
        self._known = known
        self._now = now

    def principal(self, certificate: bytes) -> Principal:
        """Return the principal of a DER or PEM certificate, or raise Unidentified."""
        return self.authenticate(self.parse(certificate))

    @staticmethod
    def parse(certificate: bytes) -> ParsedCertificate:
        """Parse a DER or PEM certificate, so that later checks do not depend on the cache."""
        return _parse(certificate)

    def authenticate(self, parsed: ParsedCertificate) -> Principal:
        """Return the principal of a parsed certificate, or raise Unidentified.

        TLS has verified the signature, but perhaps long ago: connections stay open when a
        certificate expires or is revoked, and TLS sessions can be resumed.
        """
        identity = parsed.identity
        if identity is None or identity.cluster != self._cluster:
            if identity is None:
                whose = "no cluster"
            else:
                whose = f"cluster {identity.cluster}"
            raise Unidentified(f"the certificate belongs to {whose}, and this is {self._cluster}")
        if self._now() >= parsed.not_after:
            raise Unidentified(
                f"the certificate of {identity.name} has expired; any trimast command of its owner"
                " renews it"
            )
        self.require_rules()
        authorities_pem = self._known.authorities_pem
        if authorities_pem and not _has_issuer_in(parsed, authorities_pem):
            raise Unidentified(
                f"the certificate of {identity.name} is from an authority that has been replaced: "
                "connect again with a renewed certificate"
            )
        if not self._known.knows(identity.kind, identity.name, parsed.key):
            raise Unidentified(_explain_unknown_key(identity))
        return self.principal_named(identity.kind, identity.name)

    def validate_connection(self, certificate: ParsedCertificate, before: Principal) -> str | None:
        """Return why an open connection must close, such as a revocation, or None."""
        try:
            now = self.authenticate(certificate)
        except Unidentified as reason:
            return str(reason)
        if now != before:
            return f"the permissions of {now.name} have changed"
        return None

    def principal_named(self, kind: IdentityKind, name: str) -> Principal:
        """Return the principal of an identity that the caller has authenticated."""
        self.require_rules()
        match kind:
            case IdentityKind.MASTER:
                return Principal(kind, name, FULL_ACCESS)
            case IdentityKind.AGENT:
                return Principal(kind, name, None)
            case IdentityKind.USER:
                return Principal(kind, name, self._known.grant_of(name))

    def require_rules(self) -> None:
        # A signature shows neither the level of a user, nor whether the certificate was revoked.
        if not self._known.has_rules:
            raise RulesMissing(
                f"this machine has not received the access rules of cluster {self._cluster} yet; "
                "try again when it has joined. If all masters have lost their data, restore a "
                "backup: trimast init --restore FILE"
            )


def _explain_unknown_key(identity: Identity) -> str:
    cause = "was revoked or removed"
    remedy = "run `trimast join` with a new token"
    if identity.kind is IdentityKind.USER:
        cause = "was revoked, or this login has ended"
        remedy = "log in again with a new token or single sign-on"
    elif identity.kind is IdentityKind.AGENT:
        remedy += ", or give its container an empty volume"
    return (
        f"{identity.kind} {identity.name} {cause}, or is newer than the backup from which the "
        f"cluster was restored: {remedy}"
    )


def is_signed_by_any(certificate: bytes, authorities_pem: bytes) -> bool:
    """Return whether one of the authorities in a non-empty bundle has signed a certificate."""
    return _has_issuer_in(_parse(certificate), authorities_pem)


def _has_issuer_in(parsed: ParsedCertificate, authorities_pem: bytes) -> bool:
    authorities = _authorities_by_key(authorities_pem)
    if parsed.issuer_key is None:
        for key, authority in authorities.items():
            if is_issued_by(_load(parsed.encoded), authority):
                parsed.issuer_key = key
    return parsed.issuer_key in authorities


def is_of_master(certificate: bytes) -> bool:
    """Return whether a DER or PEM certificate names a master. This does not authenticate it."""
    identity = _parse(certificate).identity
    return identity is not None and identity.kind is IdentityKind.MASTER


def key_in(certificate: bytes) -> bytes:
    """Return the SHA-256 of the public key in a DER or PEM certificate."""
    return _parse(certificate).key


@lru_cache(maxsize=8)
def _authorities_by_key(authorities_pem: bytes) -> dict[bytes, x509.Certificate]:
    authorities = x509.load_pem_x509_certificates(authorities_pem)
    return {key_digest(authority.public_key()): authority for authority in authorities}


@lru_cache(maxsize=CERTIFICATES_MAX)
def _parse(certificate: bytes) -> ParsedCertificate:
    loaded = _load(certificate)
    facts = facts_of(loaded)
    key = key_digest(loaded.public_key())
    return ParsedCertificate(certificate, facts.identity, key, facts.not_after)


def _load(certificate: bytes) -> x509.Certificate:
    if certificate.startswith(b"-----"):
        return x509.load_pem_x509_certificate(certificate)
    return x509.load_der_x509_certificate(certificate)

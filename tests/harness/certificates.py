"""Certificates of one cluster for tests."""

from dataclasses import dataclass, field
from datetime import UTC, datetime
from functools import cache
from pathlib import Path

from cryptography import x509

from trimast.auth.authority import Authority, Issued
from trimast.auth.certificates import key_digest
from trimast.auth.identity_directory import write_identity
from trimast.auth.own_identity import OwnIdentity
from trimast.model.access import Grant, Level
from trimast.model.identity import Identity, IdentityKind

NOW = datetime.now(UTC)


@cache
def authority(cluster: str) -> Authority:
    return Authority.create(cluster, now=NOW, days=100)


@cache
def issued(kind: IdentityKind, name: str, cluster: str = "blue") -> Issued:
    return authority(cluster).issue(Identity(cluster, kind, name), now=NOW, days=10)


def digest_of(certificate: Issued) -> bytes:
    return key_digest(x509.load_pem_x509_certificate(certificate.certificate_pem).public_key())


@dataclass
class Known:
    """The identities and permissions of a cluster."""

    keys: dict[bytes, tuple[IdentityKind, str]] = field(default_factory=dict)
    grants: dict[str, Grant] = field(default_factory=dict)
    authorities_pem: bytes = b""
    has_rules: bool = True

    def add(self, kind: IdentityKind, name: str, grant: Grant | None = None) -> Issued:
        certificate = issued(kind, name)
        self.keys[digest_of(certificate)] = kind, name
        if grant is not None:
            self.grants[name] = grant
        return certificate

    def knows(self, kind: IdentityKind, name: str, key: bytes) -> bool:
        return self.keys.get(key) == (kind, name)

    def grant_of(self, client: str) -> Grant | None:
        return self.grants.get(client)


def identity_of(
    directory: Path, known: Known, kind: IdentityKind, name: str, level: Level | None = None
) -> OwnIdentity:
    issued = known.add(kind, name, None if level is None else Grant(level))
    write_identity(
        directory / name,
        authorities_pem=authority("blue").certificate_pem,
        certificate_pem=issued.certificate_pem,
        key_pem=issued.key_pem,
    )
    return OwnIdentity(directory / name)

"""Certificate authorities of a company, below which a cluster's authority can be."""

from datetime import UTC, datetime, timedelta
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

from trimast.auth.authority import (
    AUTHORITY_DAYS,
    Authority,
    Seal,
    key_to_pem,
    new_key,
    sealed_authority,
)
from trimast.auth.intermediate import import_authority
from trimast.model.access import AuthorityRecord

NOW = datetime.now(UTC)


class Ca:
    def __init__(
        self,
        name: str,
        issuer: Ca | None = None,
        *extensions: x509.ExtensionType,
        days: float = 100,
        is_ca: bool = True,
        path_length: int | None = None,
        key: Any = None,
    ) -> None:
        self.key = key or new_key()
        self.name = x509.Name.from_rfc4514_string(f"CN={name}")
        builder = x509.CertificateBuilder(
            (issuer or self).name,
            self.name,
            self.key.public_key(),
            x509.random_serial_number(),
            NOW.replace(tzinfo=None) - timedelta(days=9),
            NOW.replace(tzinfo=None) + timedelta(days=days),
        ).add_extension(x509.BasicConstraints(is_ca, path_length), critical=True)
        for each in extensions:
            builder = builder.add_extension(each, critical=False)
        self.certificate = builder.sign((issuer or self).key, hashes.SHA256())
        self.pem = self.certificate.public_bytes(serialization.Encoding.PEM)
        self.chain: bytes = self.pem + (issuer.chain if issuer else b"")

    def imported(self) -> Authority:
        return import_authority("blue", self.chain, key_to_pem(self.key), now=NOW)


ROOT = Ca("root")


def new_authority(cluster: str, seal: Seal) -> AuthorityRecord:
    """Return an authority like the one that a new cluster generates."""
    authority = Authority.create(cluster, now=NOW, days=AUTHORITY_DAYS)
    return AuthorityRecord(*sealed_authority(authority, seal))

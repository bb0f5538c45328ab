"""Certificate authorities of a company, below which a cluster's authority can be."""

import ssl
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from pathlib import Path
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


def create_private_tls(directory: Path, *, is_strict: bool = True) -> ssl.SSLContext:
    """Return the context of a server on localhost, and write its authority to ca.pem.

    Args:
        is_strict: Whether the certificates have the extensions that Python demands by default.
    """
    key = new_key()
    of_authority: list[x509.ExtensionType] = []
    addresses = [x509.DNSName("localhost"), x509.IPAddress(ip_address("127.0.0.1"))]
    of_host: list[x509.ExtensionType] = [x509.SubjectAlternativeName(addresses)]
    if is_strict:
        signs_certificates = [False] * 5 + [True, True, False, False]
        of_authority.append(x509.KeyUsage(*signs_certificates))
        of_authority.append(x509.SubjectKeyIdentifier.from_public_key(key.public_key()))
        of_host.append(x509.AuthorityKeyIdentifier.from_issuer_public_key(key.public_key()))
    authority = Ca("private", None, *of_authority, key=key)
    host = Ca("host", authority, *of_host, is_ca=False)
    (directory / "ca.pem").write_bytes(authority.pem)
    (directory / "host.pem").write_bytes(host.pem + key_to_pem(host.key))
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(directory / "host.pem")
    return tls


def new_authority(cluster: str, seal: Seal) -> AuthorityRecord:
    """Return an authority like the one that a new cluster generates."""
    authority = Authority.create(cluster, now=NOW, days=AUTHORITY_DAYS)
    return AuthorityRecord(*sealed_authority(authority, seal))

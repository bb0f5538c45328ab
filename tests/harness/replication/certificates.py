"""Certificates of test clusters, as files for each member."""

import ssl
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from msgspec.structs import replace

from trimast.auth.authority import Authority, Issued
from trimast.model.identity import Identity, IdentityKind
from trimast.replication.config import TlsFiles
from trimast.replication.transport.tls import LinkTls

NOW = datetime.now(UTC)
BLUE = Authority.create("blue", now=NOW, days=10)
OTHER_BLUE = Authority.create("blue", now=NOW, days=10)
"""An authority with the same name and another key."""


def master(name: str, cluster: str = "blue") -> Identity:
    return Identity(cluster, IdentityKind.MASTER, name)


def issued(
    identity: Identity, authority: Authority = BLUE, *, now: datetime = NOW, days: int = 5
) -> Issued:
    return authority.issue(identity, now=now, days=days)


def expired(identity: Identity) -> Issued:
    return issued(identity, now=NOW - timedelta(days=9), days=5)


def early(identity: Identity) -> Issued:
    return issued(identity, now=NOW + timedelta(days=3))


def files(directory: Path, member: Issued, ca_pem: bytes = BLUE.certificate_pem) -> TlsFiles:
    """Write the files, replacing existing ones."""
    directory.mkdir(parents=True, exist_ok=True)
    made = TlsFiles(directory / "ca.pem", directory / "cert.pem", directory / "key.pem")
    made.key.touch(mode=0o600)
    made.key.write_bytes(member.key_pem)
    made.certificate.write_bytes(member.certificate_pem)
    made.ca.write_bytes(ca_pem)
    return made


def with_key_of(member: Issued, other: Issued) -> Issued:
    return replace(member, key_pem=other.key_pem)


def good_tls(directory: Path, name: str) -> LinkTls:
    return LinkTls(
        files(directory / name, issued(master(name))), cluster_id="blue", replica_id=name
    )


class UncheckedTls(LinkTls):
    """Presents any certificate without checks, like an attacker."""

    def __init__(self, tls_files: TlsFiles, name: str) -> None:
        self._files = tls_files
        self._own = master(name)
        self._stamp = self._stamp_now()
        self._client_context, self._server_context = map(
            self._context, (ssl.PROTOCOL_TLS_CLIENT, ssl.PROTOCOL_TLS_SERVER)
        )

    def _context(self, protocol: Any) -> ssl.SSLContext:
        context = ssl.SSLContext(protocol)
        context.check_hostname = False
        context.verify_mode = ssl.CERT_REQUIRED
        context.load_verify_locations(cafile=self._files.ca)
        if self._files.certificate.exists():
            context.load_cert_chain(self._files.certificate, self._files.key)
        return context

    def _load_if_changed(self) -> None: ...

    def _stamp_now(self) -> tuple[tuple[int, int, int, int], ...]:
        return ()

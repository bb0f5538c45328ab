"""Loads this replica's certificates for the Raft link, and reloads them when they change."""

import os
import ssl
from datetime import UTC, datetime
from pathlib import Path

import structlog

from trimast.auth.certificates import CertificateFacts, check_files
from trimast.auth.client_context import context_trusting
from trimast.auth.identity_directory import TlsFilesRefused
from trimast.model.identity import Identity, IdentityKind
from trimast.replication.config import TlsFiles
from trimast.replication.transport.tls_channel import TlsChannel

log = structlog.get_logger(__name__)

_Stamp = tuple[tuple[int, int, int, int], ...]


class LinkTls:
    def __init__(self, files: TlsFiles, *, cluster_id: str, replica_id: str) -> None:
        """Load the certificates. Raises `TlsFilesRefused` if the files cannot be used."""
        self._files = files
        self._own = Identity(cluster_id, IdentityKind.MASTER, replica_id)
        self._reload_error = ""
        self._stamp = self._stamp_now()
        self._load()

    def channel(self, *, is_client: bool) -> TlsChannel:
        """Return a TLS channel for a new session, with the current certificates."""
        self._load_if_changed()
        context = self._client_context if is_client else self._server_context
        return TlsChannel(context, is_client=is_client)

    def expires_in_s(self) -> float:
        """Return the seconds until the certificate expires, which are negative afterwards."""
        self._load_if_changed()
        return (self._facts.not_after - datetime.now(UTC)).total_seconds()

    def validate_peer(self, channel: TlsChannel, *, dialed: str | None) -> str | None:
        """Return why the peer's certificate is not acceptable, or None if it is.

        Args:
            dialed: The id of the replica that this side dialed, or None if the peer dialed.
        """
        peer = channel.peer
        if peer is None:
            return "its certificate is not for a member of a Trimast cluster"
        if peer.cluster != self._own.cluster:
            return f"its certificate is for {peer}, but this is cluster {self._own.cluster!r}"
        if peer.kind is not IdentityKind.MASTER:
            # An agent's certificate must not give access to the registry (Nomad CVE-2021-37218).
            return f"its certificate is for {peer}, and only masters may use the Raft link"
        if dialed is not None and peer.name != dialed:
            return f"its certificate is for {peer}, not for {dialed!r}"
        if self._files.is_revoked(channel.certificate):
            return f"its certificate for {peer} was revoked"
        return None

    def _load_if_changed(self) -> None:
        try:
            stamp = self._stamp_now()
            if stamp == self._stamp:
                return
            self._load()
        except TlsFilesRefused as error:
            # Most likely only some of the files have been replaced so far. The next session
            # retries.
            if self._reload_error != str(error):
                self._reload_error = str(error)
                log.error("raft_certificate_kept_old", detail=str(error))
            return
        self._stamp = stamp
        self._reload_error = ""

    def _load(self) -> None:
        files = self._files
        facts = check_files(
            ca=files.ca,
            certificate=files.certificate,
            key=files.key,
            own=self._own,
            now=datetime.now(UTC),
        )
        client_context = _context(ssl.PROTOCOL_TLS_CLIENT, files)
        server_context = _context(ssl.PROTOCOL_TLS_SERVER, files)
        # No session resumption: each session checks the certificates.
        server_context.num_tickets = 0
        self._facts: CertificateFacts = facts
        self._client_context = client_context
        self._server_context = server_context
        log.info(
            "raft_certificate_loaded",
            identity=str(self._own),
            valid_until=facts.not_after.isoformat(),
        )

    def _stamp_now(self) -> _Stamp:
        files = self._files
        return tuple(_stamp_of(path) for path in (files.ca, files.certificate, files.key))


def _context(protocol: ssl._SSLMethod, files: TlsFiles) -> ssl.SSLContext:
    try:
        context = context_trusting(files.ca.read_bytes(), protocol)
        context.load_cert_chain(files.certificate, files.key)
    except (OSError, ValueError) as error:
        raise TlsFilesRefused(f"{files.certificate} cannot be used: {error}") from error
    # Both ends are this program, so older versions are not needed.
    context.minimum_version = ssl.TLSVersion.TLSv1_3
    # Certificates name members instead of hosts, and `validate_peer` checks those names.
    context.check_hostname = False
    context.verify_mode = ssl.CERT_REQUIRED
    return context


def _stamp_of(path: Path) -> tuple[int, int, int, int]:
    try:
        found = os.stat(path)
    except OSError as error:
        raise TlsFilesRefused(f"{path} cannot be read: {error.strerror}") from error
    return found.st_ino, found.st_size, found.st_mtime_ns, found.st_ctime_ns

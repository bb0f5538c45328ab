"""Fills the gaps in this master's audit logs from the other voters, so that the logs outlive them.

A master that starts from a snapshot has never applied the commands before it. It asks each voter
once, since a gap that all have in common stays. See `docs/decisions/0158`.
"""

import asyncio
from collections.abc import Callable, Sequence
from http import HTTPStatus
from typing import Final

import aiohttp
import structlog

from trimast.master.auth.audit import AuditLog
from trimast.master.auth.guard import MasterAccess
from trimast.master.server.peers import MasterAddress, PeerDirectory
from trimast.model.ids import MasterId
from trimast.net.client.sessions import create_session
from trimast.process.fair_threads import FairThreads
from trimast.replication.replicated_log import PeerStatus

log = structlog.get_logger()

COPY_PATH: Final = "/v1/audit/copy"
POLL_S: Final = 0.2
RETRY_S: Final = 1.0
_TIMEOUT: Final = aiohttp.ClientTimeout(connect=3.0, sock_read=30.0)


class AuditCopier:
    """Copies the missing entries of the audit log and of the launch log.

    Args:
        peers: Returns the status of the other masters.
    """

    def __init__(
        self,
        access: MasterAccess,
        directory: PeerDirectory,
        peers: Callable[[], Sequence[PeerStatus]],
    ) -> None:
        self._copiers = [
            _LogCopier(access.audit_log, directory, peers, is_launches=False),
            _LogCopier(access.launch_log, directory, peers, is_launches=True),
        ]

    def validate_complete(self) -> str | None:
        """Return an error unless this master has all entries that the running voters have."""
        errors = (copier.validate_complete() for copier in self._copiers)
        return next(filter(None, errors), None)

    async def run(self) -> None:
        """Fill each gap that appears, until cancelled."""
        await asyncio.gather(*(copier.run() for copier in self._copiers))


class _LogCopier:
    """The part of `AuditCopier` for one log."""

    def __init__(
        self,
        audit_log: AuditLog,
        directory: PeerDirectory,
        peers: Callable[[], Sequence[PeerStatus]],
        *,
        is_launches: bool,
    ) -> None:
        self._audit_log = audit_log
        self._directory = directory
        self._peers = peers
        self._is_launches = is_launches
        self._disk = FairThreads("audit-copy")
        self._has_gap = True
        self._asked: set[MasterId] = set()
        self._scanned_snapshot: int | None = None
        """The value of `AuditLog.snapshot_index` to which `_has_gap` and `_asked` refer."""
        self._error = ""

    def validate_complete(self) -> str | None:
        is_scanned = self._scanned_snapshot == self._audit_log.snapshot_index
        if is_scanned and not self._list_sources():
            return None
        if self._error:
            return f"this master cannot copy the audit log: {self._error}"
        return "this master is copying the audit log"

    async def run(self) -> None:
        while True:
            self._error = await self._copy_missing()
            await asyncio.sleep(RETRY_S if self._error else POLL_S)

    def _list_sources(self) -> dict[MasterId, MasterAddress]:
        """Return the running voters that may still have missing entries."""
        if not self._has_gap:
            return {}
        connected = {peer.replica_id for peer in self._peers() if peer.connected}
        unasked = connected - self._asked
        return {name: master for name, master in self._directory.masters.items() if name in unasked}

    async def _copy_missing(self) -> str:
        """Ask the voters that have not responded yet, and return the last error or ""."""
        snapshot_index = self._audit_log.snapshot_index
        if snapshot_index != self._scanned_snapshot:
            self._has_gap = True
            self._asked.clear()
        elif not self._list_sources():
            return ""
        last_error = ""
        try:
            gap_index = await self._disk.run(self._audit_log.find_last_gap)
            for name, master in self._list_sources().items():
                if not gap_index:
                    break
                try:
                    copy = await self._fetch(master, gap_index)
                except (aiohttp.ClientError, TimeoutError) as error:
                    last_error = f"{name}: {str(error) or 'it does not respond'}"
                    continue
                if copy is not None:
                    await self._disk.run(self._audit_log.fill_gaps, copy, gap_index)
                    gap_index = await self._disk.run(self._audit_log.find_last_gap)
                self._asked.add(name)
        except OSError as error:
            log.warning("audit_log_not_copied", error=str(error))
            return str(error)
        self._has_gap = bool(gap_index)
        self._scanned_snapshot = snapshot_index
        return last_error

    async def _fetch(self, master: MasterAddress, last_index: int) -> bytes | None:
        """Return the lines of another master, or None if it needs a password."""
        peer = self._directory.master_at(master.http)
        query = f"?launches={str(self._is_launches).lower()}"
        async with create_session(timeout=_TIMEOUT) as session:
            url = peer.url(f"{COPY_PATH}{query}&last_index={last_index}")
            response = await session.get(url, **peer.options)
            if response.status == HTTPStatus.UNAUTHORIZED and peer.identity is None:
                return None
            response.raise_for_status()
            return await response.read()

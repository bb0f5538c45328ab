"""Keeps the newest backup of the cluster, which the leader sends. The agent cannot read it."""

import asyncio
import hashlib
import os
import shutil
from contextlib import suppress
from pathlib import Path
from typing import Final

import structlog
from aiohttp import web

from trimast.auth.access_log import record_refused
from trimast.auth.identity_directory import write_private
from trimast.auth.principal import current_principal
from trimast.model.agent_backups import (
    AGENT_BACKUP_PATH,
    HOLDERS_FILE,
    BackupHolders,
    BackupName,
    parse_backup_name,
)
from trimast.model.identity import IdentityKind
from trimast.net.server.http_server import json_error
from trimast.process.durable_files import sync_directory, write_all
from trimast.process.fair_threads import FairThreads

log = structlog.get_logger()

PART_BYTES: Final = 256 * 1024
PART_TIMEOUT_S: Final = 30.0
_DRAFT: Final = "draft"


class KeptBackups:
    """The directory with the newest backup of each cluster that this agent has belonged to.

    Args:
        reserve_bytes: The disk space that a backup must leave free.
    """

    def __init__(self, directory: Path, reserve_bytes: int) -> None:
        self._directory = directory
        self._reserve_bytes = reserve_bytes
        self._disk = FairThreads("backups")
        self._receiving = asyncio.Lock()
        self._holders: BackupHolders | None = None

    def mount(self, app: web.Application) -> None:
        app.router.add_put(AGENT_BACKUP_PATH + "/{name}", self._put)

    def follow(self, holders: BackupHolders | None) -> None:
        """Store the list of holders, and delete the backup if others have replaced this agent."""
        if holders is not None and holders != self._holders:
            self._holders = holders
            self._disk.submit(self._apply_holders, holders)

    def _apply_holders(self, holders: BackupHolders) -> None:
        lines = "".join(f"{holder.agent_id} ({holder.host})\n" for holder in holders.agents)
        since = parse_backup_name(holders.since)
        try:
            self._create_directory()
            # A holder has nothing older. An agent that is about to become one has a newer backup.
            for name in self._list_backups():
                if since is not None and _is_superseded(name, since):
                    (self._directory / str(name)).unlink()
            write_private(self._directory / HOLDERS_FILE, lines.encode())
        except OSError as error:
            log.error("backup_holders_not_written", error=str(error))

    async def _put(self, request: web.Request) -> web.Response:
        if current_principal().kind is not IdentityKind.MASTER:
            refusal = "only masters may store a backup"
            record_refused("store a backup", refusal)
            return json_error(403, refusal)
        name = parse_backup_name(request.match_info["name"])
        if name is None or not request.content_length:
            return json_error(400, "this is not the name of a backup, or its length is missing")
        async with self._receiving:
            try:
                await self._receive(request, name, request.content_length)
            except OSError as error:
                reason = str(error) or "the master has stopped sending"
                log.warning("backup_not_kept", error=reason)
                return json_error(507, reason)
            finally:
                await self._disk.run(self._delete_draft)
        return web.Response(status=204)

    async def _receive(self, request: web.Request, name: BackupName, size_bytes: int) -> None:
        """Replace the backup of this cluster, once the new one is complete. Raises OSError."""
        digest = hashlib.sha256()
        draft = await self._disk.run(self._open_draft, size_bytes)
        try:
            while part := await asyncio.wait_for(request.content.read(PART_BYTES), PART_TIMEOUT_S):
                digest.update(part)
                await self._disk.run(write_all, draft, part)
            if digest.hexdigest() != request.query.get("sha256"):
                raise OSError("the backup was corrupted in transit")
            await self._disk.run(os.fsync, draft)
        finally:
            self._disk.submit(os.close, draft)  # It runs after a write that was cancelled.
        await self._disk.run(self._publish, name)

    def _open_draft(self, size_bytes: int) -> int:
        self._create_directory()
        if shutil.disk_usage(self._directory).free - size_bytes < self._reserve_bytes:
            raise OSError(f"the disk of {self._directory} is almost full")
        flags = os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC
        return os.open(self._directory / _DRAFT, flags, 0o600)

    def _publish(self, name: BackupName) -> None:
        (self._directory / _DRAFT).rename(self._directory / str(name))
        sync_directory(self._directory)
        for other in self._list_backups():
            if other != name and other.cluster_uuid == name.cluster_uuid:
                (self._directory / str(other)).unlink()

    def _delete_draft(self) -> None:
        with suppress(OSError):
            (self._directory / _DRAFT).unlink()

    def _create_directory(self) -> None:
        self._directory.mkdir(mode=0o700, exist_ok=True)
        sync_directory(self._directory.parent)

    def _list_backups(self) -> list[BackupName]:
        return list(filter(None, map(parse_backup_name, os.listdir(self._directory))))


def _is_superseded(name: BackupName, since: BackupName) -> bool:
    return name.cluster_uuid == since.cluster_uuid and name.log_index < since.log_index

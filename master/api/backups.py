"""Streams backups to operators, while the registry keeps changing."""

import asyncio
import hashlib
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any, Final

import grpc.aio
import structlog
from prometheus_client import CollectorRegistry, Gauge

from master.api.listings import StreamedReplies, write
from master.registry.snapshot import RegistrySnapshot
from master.registry.summary import count
from master.server.leader_check import LeaderCheck
from master.server.registry_log import CapturedRegistry, RegistryLog
from protos.trimast.v1 import cluster_pb2
from replication.membership import Configuration
from replication.recovery.backup_file import BackupHeader, backup_parts
from trimast.process.clock import wall_ms

log = structlog.get_logger()

BACKUPS_MAX: Final = 2
"""The maximum number of concurrent backups. Each backup keeps replaced records in memory."""
PART_BYTES_MAX: Final = 256 * 1024

_Context = grpc.aio.ServicerContext[Any, Any]


@dataclass(frozen=True, slots=True)
class LogPosition:
    """The position of this master's state in the log.

    Attributes:
        index, term: Those of the last applied entry.
    """

    index: int
    term: int
    configuration: Configuration


class BackupSender:
    """Streams backups of the registry to operators.

    Args:
        position: Returns the current log position of the registry.
    """

    def __init__(
        self,
        cluster_id: str,
        leader_check: LeaderCheck,
        registry_log: RegistryLog,
        position: Callable[[], LogPosition],
        registry: CollectorRegistry,
    ) -> None:
        self._cluster_id = cluster_id
        self._leader_check = leader_check
        self._registry_log = registry_log
        self._position = position
        self._last_backup = Gauge(
            "trimast_master_last_backup_timestamp_seconds",
            "When this master sent its last complete backup, in seconds since 1970; 0 if it has "
            "sent none since its start.",
            registry=registry,
        )
        self._replies = StreamedReplies("backups", BACKUPS_MAX)

    async def send(self, context: _Context, *, leading: bool) -> None:
        """Stream a backup to the client.

        Args:
            leading: Whether a quorum has just confirmed that this master is the leader.
        """
        async with self._replies.one_reply(context):
            await self._send(context, leading=leading)

    async def _send(self, context: _Context, *, leading: bool) -> None:
        # Both calls run in one event loop iteration, so the position matches the captured state.
        position = self._position()
        snapshot = self._registry_log.capture().snapshot
        head = cluster_pb2.BackupHead(
            cluster_id=self._cluster_id,
            master_id=self._leader_check.directory.own_id,
            leading=leading,
            index=position.index,
            term=position.term,
            epoch=snapshot.epoch,
            agents=len(snapshot.agents),
            frameworks=len(snapshot.frameworks),
            tasks=len(snapshot.tasks),
        )
        await write(context, cluster_pb2.BackupReply(head=head))
        digest = hashlib.sha256()
        size_bytes = 0
        parts = self._parts(position, snapshot)
        while part := await asyncio.to_thread(next, parts, b""):
            digest.update(part)
            size_bytes += len(part)
            for at in range(0, len(part), PART_BYTES_MAX):
                data = part[at : at + PART_BYTES_MAX]
                await write(context, cluster_pb2.BackupReply(data=data))
        end = cluster_pb2.BackupEnd(size_bytes=size_bytes, sha256=digest.digest())
        await write(context, cluster_pb2.BackupReply(end=end))
        self._last_backup.set_to_current_time()
        log.info("backup_sent", index=position.index, size_bytes=size_bytes)

    def _parts(self, position: LogPosition, snapshot: RegistrySnapshot) -> Iterator[bytes]:
        header = BackupHeader(
            self._cluster_id,
            position.configuration,
            position.index,
            position.term,
            wall_ms(),
            self._leader_check.directory.own_id,
            count(snapshot).as_fields(),
        )
        yield from backup_parts(header, CapturedRegistry(snapshot).chunks())

"""Makes backups while the registry keeps changing: for operators, and on a schedule."""

import asyncio
import hashlib
import math
import shutil
from collections.abc import Callable, Iterable, Mapping
from pathlib import Path
from typing import Final

import structlog
from msgspec import Struct
from prometheus_client import CollectorRegistry, Gauge

from trimast.master.config import MasterConfig
from trimast.master.leader.events import CommandRequested
from trimast.master.recovery.archive import ArchiveWriter, format_incomplete
from trimast.master.recovery.backup_stores import (
    BackupDirectory,
    delete_drafts,
    delete_oldest,
    limit_disk_usage,
    locate_file,
    name_backup,
    name_failed_backup,
    upload_backup,
)
from trimast.master.recovery.registry_counts import count
from trimast.master.registry.cluster.backups import RecordBackup, RecordBackupFailure
from trimast.master.registry.cluster.policy import SetPolicy
from trimast.master.registry.command import Command, Entry
from trimast.master.registry.snapshot import RegistrySnapshot, capture
from trimast.master.registry.state import RegistryState
from trimast.master.server.leadership import Leadership
from trimast.master.server.streamed_replies import ReplyStream, StreamedReplies, write
from trimast.model.access import AuthorityRecord
from trimast.model.ids import MasterId
from trimast.model.policy import ClusterPolicy
from trimast.model.status import is_only_on_master
from trimast.model.strings import printable
from trimast.process.clock import monotonic_ms, wall_ms
from trimast.process.fair_threads import FairThreads
from trimast.protos.trimast.v1 import cluster_pb2
from trimast.replication.membership import Configuration
from trimast.replication.node.raft_log import RaftLog
from trimast.replication.recovery.backup_file import BackupHeader, BackupRefused, write_backup

log = structlog.get_logger()

BACKUPS_MAX: Final = 2
"""The maximum number of concurrent backups. Each backup keeps replaced records in memory."""
PART_BYTES_MAX: Final = 256 * 1024
AUDITED_ACTION: Final = "back up the registry"
AUDITED_READ: Final = "the whole registry of this master, for a backup"
UNCONFIRMED: Final = "no quorum confirms that this master leads; try again, or use --any"
CHECK_EVERY_S: Final = 1.0
RETRY_MS: Final = 60_000
RETRY_PAUSE_FACTOR: Final = 10
"""A failed backup is retried after `RETRY_MS`, or after this multiple of its duration if that is
longer, but within the interval of the schedule.
"""
_INCOMPLETE_SHARE: Final = 0.25
"""The share of the free space for the files of jobs, if not all of them fit."""
_AGENTS_OVERDUE_MS: Final = 600_000
"""If the next backup on agents is this late, no agent is available for it."""
_CLOCK_SKEW_MS: Final = 60_000
"""How far the clock of the previous leader may be ahead."""


class LogPosition(Struct, frozen=True):
    """The position of this master's state in the log.

    Attributes:
        index, term: Those of the last applied entry.
    """

    index: int
    term: int
    configuration: Configuration


def read_log_position(replicated_log: RaftLog) -> LogPosition:
    index, term = replicated_log.applied_position()
    return LogPosition(index, term, replicated_log.membership().configuration)


class BackupSource(Struct, frozen=True):
    """The parts of a master that a backup is made from.

    Attributes:
        position: Returns the current log position of the registry.
        seal_key: Returns the key that unseals the authority, or b"".
        find_secrets_key: Returns the key of the secrets, or None. It is `seal_key` if that is set.
        policy: Returns the current policy.
        find_credentials: See `BackupCredentials.find_options`.
        read_audit_log: See `AuditLog.lines_until`.
    """

    config: MasterConfig
    registry: RegistryState
    position: Callable[[], LogPosition]
    seal_key: Callable[[], bytes]
    leadership: Leadership
    find_secrets_key: Callable[[], bytes | None]
    policy: Callable[[], ClusterPolicy]
    find_credentials: Callable[[str], Mapping[str, str]]
    read_audit_log: Callable[[int], Iterable[bytes]]

    @property
    def store_url(self) -> str:
        """The store for scheduled backups, or "".

        A restore may be a rehearsal, which must not touch the backups of the running cluster.
        """
        return "" if self.registry.restore.is_held else self.policy().backup_url

    async def begin(self) -> tuple[BackupHeader, RegistrySnapshot, ArchiveWriter]:
        """Capture the registry. Raises BackupRefused."""
        # Both calls run in one event loop iteration, so the position matches the captured state.
        position = self.position()
        snapshot = capture(self.registry)
        # Read the key before any wait. If a lockout came in between, its new key would be
        # encrypted for the stolen recovery key in the snapshot.
        seal_key = self.seal_key()
        header = BackupHeader(
            cluster_id=self.config.cluster,
            configuration=position.configuration,
            index=position.index,
            term=position.term,
            made_at_ms=wall_ms(),
            made_by=self.config.id,
            contents=(await asyncio.to_thread(count, snapshot)).as_fields(),
        )
        key: bytes | None
        if snapshot.header.authorities:
            key = seal_key or None
        else:
            key = self.find_secrets_key()
        writer = ArchiveWriter(header, snapshot, key, self.config.data_dir, self.read_audit_log)
        return header, snapshot, writer

    def record(self, command: Command) -> None:
        """Propose a command, unless this master has lost its leadership."""
        self.leadership.submit(CommandRequested(0, command))


class BackupSender:
    """Streams backups to operators."""

    def __init__(self, source: BackupSource) -> None:
        self._source = source
        self._replies = StreamedReplies("backups", BACKUPS_MAX)
        self._disk = FairThreads("backup", BACKUPS_MAX)

    async def send(self, stream: ReplyStream, *, leading: bool) -> None:
        """Stream a backup to the client.

        Args:
            leading: Whether a quorum has just confirmed that this master is the leader.

        Raises:
            ReplyAborted, BackupRefused
        """
        async with self._replies.one_reply(stream):
            try:
                await self._send(stream, leading=leading)
            except TimeoutError, ConnectionError:
                raise  # The client reads too slowly, or has disconnected.
            except (BackupRefused, OSError) as error:
                raise BackupRefused(f"cannot make a backup: {error}") from error

    async def _send(self, stream: ReplyStream, *, leading: bool) -> None:
        header, snapshot, writer = await self._source.begin()
        head = cluster_pb2.BackupHead(
            cluster_id=header.cluster_id,
            master_id=header.made_by,
            leading=leading,
            index=header.index,
            term=header.term,
            epoch=snapshot.header.epoch,
            agents=len(snapshot.agents),
            frameworks=len(snapshot.frameworks),
            tasks=len(snapshot.tasks),
            is_encrypted=bool(writer.recipient),
        )
        await write(stream, cluster_pb2.BackupReply(head=head))
        digest = hashlib.sha256()
        size_bytes = 0
        parts = writer.parts()
        while part := await self._disk.run(lambda: next(parts, b"")):
            digest.update(part)
            size_bytes += len(part)
            for at in range(0, len(part), PART_BYTES_MAX):
                data = part[at : at + PART_BYTES_MAX]
                await write(stream, cluster_pb2.BackupReply(data=data))
        end = cluster_pb2.BackupEnd(size_bytes=size_bytes, sha256=digest.digest())
        if writer.incomplete_jobs:
            end.error = format_incomplete(writer.incomplete_jobs)
        await write(stream, cluster_pb2.BackupReply(end=end))
        if leading and not end.error:
            self._source.record(RecordBackup(MasterId(header.made_by), writer.recipient))
        log.info("backup_sent", index=header.index, size_bytes=size_bytes)


class BackupScheduler:
    """Writes a backup whenever this master leads and the cluster's last one is old enough."""

    def __init__(self, source: BackupSource, directory: Path) -> None:
        self._source = source
        self._config = source.config
        self._directory = directory
        self._disk = FairThreads("backup")
        self._not_before_ms = 0
        self._tried_recipient = ""
        self._tried_authorities: tuple[AuthorityRecord, ...] = ()
        self._saved_authorities = source.registry.access.authorities
        """The authorities in the last scheduled backup."""
        self._is_stopped = False
        source.leadership.registry_log.observers.append(self._on_applied)

    async def run(self) -> None:
        """Take backups until cancelled."""
        try:
            while True:
                await asyncio.sleep(CHECK_EVERY_S)
                await self.back_up_if_due(
                    self._source.leadership.registry_log.clock.read(), monotonic_ms()
                )
        finally:
            self._is_stopped = True

    async def back_up_if_due(self, clock_ms: int, now_ms: int) -> None:
        registry = self._source.registry
        interval_ms = self._source.policy().backup_interval_ms
        backups = registry.backups
        own_id = MasterId(self._config.id)
        authorities = registry.access.authorities
        # The first authority that a new master learns is not the result of a rotation.
        self._saved_authorities = self._saved_authorities or authorities
        is_recent = self._has_recent_backup(clock_ms)
        has_same_keys = (
            backups.recipient == self._tried_recipient and authorities == self._tried_authorities
        )
        is_early = now_ms < self._not_before_ms and has_same_keys
        is_founding = bool(self._source.seal_key()) and not registry.access.has_authority
        if self._source.leadership.leader is None or is_recent or is_early or is_founding:
            return
        self._not_before_ms = now_ms + min(interval_ms, RETRY_MS)
        self._tried_recipient = backups.recipient
        self._tried_authorities = authorities
        began_ms = monotonic_ms()
        try:
            header, _, writer = await self._source.begin()
            location = await self._disk.run(self._write, header, writer)
        except Exception as error:  # A bug here must not stop one leader after another.
            pause_ms = max(RETRY_MS, RETRY_PAUSE_FACTOR * (monotonic_ms() - began_ms))
            self._not_before_ms = now_ms + min(interval_ms, pause_ms)
            is_expected = isinstance(error, BackupRefused | OSError)
            if is_expected:
                reason = printable(str(error))
            else:
                reason = printable(repr(error))
            log.error("backup_failed", error=reason, exc_info=not is_expected)
            self._source.record(RecordBackupFailure(own_id, reason))
            return
        log.info("backup_written", path=location, index=header.index)
        self._source.record(RecordBackup(own_id, writer.recipient, location))

    def _on_applied(self, entry: Entry) -> None:
        """Note the authorities of a scheduled backup.

        Followers do this too, in case the leader fails between a rotation and its backup. Only the
        order of the log tells which came first, since a restarted master applies both at once.
        """
        command = entry.command
        if isinstance(command, SetPolicy) and command.name.startswith("backup"):
            self._not_before_ms = 0  # The change may be the remedy for a failed backup.
        if not isinstance(command, RecordBackup) or not command.path:
            return
        if command.master_id == self._config.id and self._tried_authorities:
            # A rotation may have committed while this master was writing.
            self._saved_authorities = self._tried_authorities
        else:
            self._saved_authorities = self._source.registry.access.authorities

    def _has_recent_backup(self, clock_ms: int) -> bool:
        backups = self._source.registry.backups
        if backups.error:
            return False  # The failed attempt may have had a shorter interval.
        if self._saved_authorities != self._source.registry.access.authorities:
            return False  # Soon nobody will trust the authority in that backup.
        members = self._source.position().configuration.members
        if is_only_on_master(backups.path) and backups.made_by not in members:
            return False  # That backup is probably lost with the disk of its master.
        store = self._source.store_url
        if store and backups.path and not backups.path.startswith(f"{store}/"):
            return False  # The operator should learn at once whether a new store works.
        interval_ms = self._source.policy().backup_interval_ms
        # `status` and the alerts use the wall clock. Unlike the cluster clock, it also counts steps
        # and the time in which all masters were off.
        wall_age_ms = self._source.registry.clock.to_wall(clock_ms) - backups.made_at_ms
        if wall_age_ms >= interval_ms:
            return False
        # A last backup in the future was recorded with a wrong clock.
        age_ms = clock_ms - backups.scheduled_at_ms
        return -min(interval_ms, _CLOCK_SKEW_MS) < age_ms < interval_ms

    def _write(self, header: BackupHeader, writer: ArchiveWriter) -> str:
        """Write the backup, delete the oldest ones, and return its location. This blocks."""
        self._directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        directory = BackupDirectory(self._directory)
        delete_drafts(directory, header)
        kept = self._source.policy().backups_kept
        # A lowered `backups_kept` must free space even if the disk is too full for this backup.
        delete_oldest(directory, header, kept=kept + 1)
        path = self._directory / name_backup(header)
        self._write_file(path, header, writer)
        location = self._upload(path, header, kept)
        delete_oldest(directory, header, kept=kept)
        limit_disk_usage(self._directory, header)
        return location

    def _write_file(self, path: Path, header: BackupHeader, writer: ArchiveWriter) -> None:
        """Write a complete backup, or keep an incomplete one aside and raise BackupRefused."""
        # Large files of one user must not leave the cluster without a backup of its registry.
        room_bytes = self._measure_room()
        has_room = writer.count_file_bytes() < room_bytes
        parts = writer.parts(math.inf if has_room else _INCOMPLETE_SHARE * room_bytes)
        write_backup(path, parts, overwrite=True, on_progress=self._check_progress)
        for file in writer.corrupt_files:
            log.error("content_corrupt", remedy="check the disk of this master")
            file.unlink(missing_ok=True)  # The replicator then copies it from another master.
        fallback = path.with_name(name_failed_backup(header, "incomplete"))
        if writer.incomplete_jobs:
            # Keep the newest of these, but do not let them displace complete backups.
            path.replace(fallback)
            problem = format_incomplete(writer.incomplete_jobs)
            if not has_room:
                problem = f"{self._describe_full_disk()}; {problem}"
            raise BackupRefused(problem)
        fallback.unlink(missing_ok=True)

    def _upload(self, path: Path, header: BackupHeader, kept: int) -> str:
        """Copy a backup to the store if there is one, and return its safest location."""
        store = self._source.store_url
        if not store:
            return locate_file(path)
        fallback = path.with_name(name_failed_backup(header, "not-uploaded"))
        try:
            credentials = self._source.find_credentials(store)
            url = upload_backup(path, store, header, kept=kept, credentials=credentials)
        except BaseException:
            # A retry every minute would soon displace all older backups, or fill the disk.
            path.replace(fallback)
            raise
        fallback.unlink(missing_ok=True)
        return url

    def _check_progress(self, _size_bytes: int) -> None:
        if self._is_stopped:
            raise BackupRefused("the master is stopping")
        if self._measure_room() < 0:
            raise BackupRefused(self._describe_full_disk())

    def _measure_room(self) -> int:
        # The directory usually shares its disk with the log, which must not run out of space.
        return shutil.disk_usage(self._directory).free - 2 * self._config.disk_reserve_bytes

    def _describe_full_disk(self) -> str:
        return (
            f"the disk of {self._directory} is almost full; free some space, lower backups_kept, "
            "or change backup_dir"
        )


def backup_error(source: BackupSource) -> str:
    """Return why the last scheduled backup failed, or "" if it did not.

    A master that schedules no backups reports no earlier error, because no retry would clear it.
    """
    has_directory = source.config.backup_dir is not None
    if has_directory and source.registry.backups.error:
        return source.registry.backups.error
    if not source.policy().backup_store:
        return source.registry.agent_backups.error  # No other backups outlive the masters.
    if not has_directory:
        return f"backup_store needs backup_dir, which {source.config.id} lacks; add it, and restart"
    return ""


def list_backup_holders(registry: RegistryState) -> list[str]:
    """Return the agents that have taken the newest backup, except those that were removed since."""
    holders = registry.access.backup_holders
    if holders is None:
        return []
    return [holder.agent_id for holder in holders.agents if holder.agent_id in registry.agents]


def _is_only_local(registry: RegistryState) -> bool:
    is_overdue = registry.clock_ms > registry.agent_backups.next_ms + _AGENTS_OVERDUE_MS
    is_on_agents = bool(list_backup_holders(registry)) and not is_overdue
    return is_only_on_master(registry.backups.path) and not is_on_agents


def add_backup_metrics(prometheus: CollectorRegistry, source: BackupSource) -> None:
    registry = source.registry
    Gauge(
        "trimast_master_last_backup_timestamp_seconds",
        "When the leader last wrote a scheduled backup or sent one to a user, in seconds since "
        "1970; 0 if it has made none since it was created or restored.",
        registry=prometheus,
    ).set_function(lambda: registry.backups.made_at_ms / 1000)
    Gauge(
        "trimast_master_backup_failing",
        "1 if the last scheduled backup has failed; `trimast status` has the reason.",
        registry=prometheus,
    ).set_function(lambda: bool(backup_error(source)))
    Gauge(
        "trimast_master_backup_only_local",
        "1 if the last backup is only on the disk of a master; add an agent, or set backup_store.",
        registry=prometheus,
    ).set_function(lambda: _is_only_local(registry))
    Gauge(
        "trimast_master_last_agent_backup_timestamp_seconds",
        "The time of the newest backup on agents, in seconds since 1970; 0 if there is none.",
        registry=prometheus,
    ).set_function(lambda: registry.agent_backups.made_at_ms / 1000)
    Gauge(
        "trimast_master_restore_hold",
        "1 while the work of a restored cluster waits for `trimast hold release`.",
        registry=prometheus,
    ).set_function(lambda: registry.restore.is_held)

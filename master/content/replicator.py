"""Copies the files that unfinished jobs need to this master, and removes the other files."""

import asyncio
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Final
from urllib.parse import unquote

import structlog
from prometheus_client import CollectorRegistry, Gauge

from trimast.master.content.store import ContentStore, NoSpace, files_of, find_references
from trimast.master.registry.command import Entry
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.jobs.submission import ControlJob, JobAction, SubmitJob
from trimast.master.server.peers import PeerDirectory
from trimast.model.ids import JobName
from trimast.model.strings import pluralize
from trimast.net.content import ContentMissing, ContentUnavailable, copy_content
from trimast.net.grpc_channel import open_channel
from trimast.replication.replicated_log import LogStatus

log = structlog.get_logger()

SCAN_INTERVAL_S: Final = 60.0
RETRY_INTERVAL_S: Final = 1.0
NO_SPACE_PAUSE_FACTOR: Final = 10
"""After a copy has run out of space, the next try waits for this multiple of its duration."""
POLL_S: Final = 0.05


class ContentReplicator:
    """Keeps the content store complete.

    A file is missing if this master is new, or was down or slow during the upload.
    """

    def __init__(
        self,
        store: ContentStore,
        jobs: Callable[[], Mapping[JobName, JobRecord]],
        directory: PeerDirectory,
        status: Callable[[], LogStatus],
        registry: CollectorRegistry,
    ) -> None:
        self._store = store
        self._jobs = jobs
        self._directory = directory
        self._status = status
        self._missing: dict[str, str] = {}
        """The last error of each file that is still to be copied."""
        self._paused_until_s: dict[str, float] = {}
        self._is_scanned = False
        self._is_watching = False
        self._snapshots = 0
        self._wake = asyncio.Event()
        Gauge(
            "trimast_master_content_missing_files",
            "Files of unfinished jobs that this master still has to copy.",
            registry=registry,
        ).set_function(lambda: len(self._missing))

    def validate_complete(self) -> str | None:
        """Return what this master lacks, or None if it has every file that any master has."""
        if not self._is_scanned:
            return "this master has not checked the files of jobs yet"
        if not self._missing:
            return None
        error = next(iter(self._missing.values()))
        count = pluralize(len(self._missing), "file")
        return f"this master lacks {count} of unfinished jobs: {error}"

    def may_get(self, name: str) -> bool:
        """Return whether a file that this master lacks may still arrive."""
        return not self._is_scanned or name in self._missing or not self._status().leader_id

    def on_applied(self, entry: Entry) -> None:
        if isinstance(entry.command, SubmitJob) and self._is_watching:
            for name in files_of(entry.command.info):
                if not self._store.has(name):
                    self._missing.setdefault(name, "it is being copied")
                    self._wake.set()
        if isinstance(entry.command, ControlJob) and entry.command.action is JobAction.RETRY:
            self._wake.set()  # Only the leader is sure to have the files of a retried job.

    def on_snapshot_installed(self) -> None:
        self._snapshots += 1
        self._is_scanned = False
        self._wake.set()

    async def run(self) -> None:
        """Copy and remove files until cancelled."""
        collect_at_s = time.monotonic() + SCAN_INTERVAL_S
        while True:
            if not self._is_scanned:
                await self._catch_up()
            self._wake.clear()
            is_due = time.monotonic() >= collect_at_s
            if is_due:
                collect_at_s = time.monotonic() + SCAN_INTERVAL_S
            try:
                await self.sync(collect=is_due)
            except OSError as error:
                log.warning("content_sync_failed", error=error.strerror)
            # Each scan visits all jobs, so they must not follow each other without a pause.
            await asyncio.sleep(RETRY_INTERVAL_S)
            if self._is_scanned and not self._missing:
                with suppress(TimeoutError):
                    async with asyncio.timeout(collect_at_s - time.monotonic()):
                        await self._wake.wait()

    async def sync(self, *, collect: bool = False) -> None:
        """Scan the jobs, and try once to copy each missing file. Raises OSError."""
        # From here on `on_applied` reports new jobs, so that none falls between two scans.
        snapshots = self._snapshots
        before = set(self._missing)
        self._is_watching = True
        references = await find_references(self._jobs())
        needed = references.owners
        missing = await self._store.missing(needed)
        for name in before.difference(missing):
            del self._missing[name]
        for name in missing:
            self._missing.setdefault(name, "it is being copied")
        self._is_scanned = snapshots == self._snapshots
        now_s = time.monotonic()
        pauses = self._paused_until_s.items()
        self._paused_until_s = {name: until_s for name, until_s in pauses if until_s > now_s}
        for name in missing:
            if name not in self._paused_until_s:
                await self._copy(name, references.jobs[name])
        if collect and self._is_scanned:
            await self._store.collect(needed.keys() | references.earlier)
            await self._copy_earlier(references.earlier)

    async def _copy_earlier(self, names: set[str]) -> None:
        """Copy the files of earlier versions, while there is room and nothing more urgent."""
        for name in names:
            if self._missing or self._store.held_bytes > self._store.bytes_max // 2:
                return
            if not self._store.has(name):
                await self.obtain(name)

    async def obtain(self, name: str) -> str | None:
        """Postpone the expiry of a file, or else copy it. Return why that has failed, or None."""
        try:
            if await self._store.missing([name]):
                await self._fetch(name)
        except OSError as error:
            return f"this master cannot store it ({error.strerror})"
        except ContentMissing:
            return "no master has it any more"
        except (ContentUnavailable, NoSpace) as error:
            return f"it cannot be copied from another master ({error})"
        return None

    async def _catch_up(self) -> None:
        """Wait until this master knows every job that was submitted before it met a leader."""
        target = 0
        while not target or self._status().applied_index < target:
            target = target or self._status().leader_commit_index
            await asyncio.sleep(POLL_S)

    async def _fetch(self, name: str) -> None:
        directory = self._directory
        others = {
            str(master_id): open_channel(master.grpc, directory.identity)
            for master_id, master in directory.masters.items()
            if master_id != directory.own_id
        }
        sha256, _, quoted = name.partition(".")
        uploader = unquote(quoted)
        try:
            if await self._store.put(copy_content(others, name), uploader=uploader) != sha256:
                raise ContentUnavailable("the copy of another master is corrupt")
        finally:
            for channel in others.values():
                await channel.close()

    async def _copy(self, name: str, job: JobName) -> None:
        began_s = time.monotonic()
        try:
            await self._fetch(name)
        except ContentMissing:
            # Waiting cannot help, and must not keep all masters from being ready.
            log.error("content_lost", job=job, remedy="submit the job again")
        except (ContentUnavailable, NoSpace, OSError) as error:
            if isinstance(error, NoSpace):
                now_s = time.monotonic()
                self._paused_until_s[name] = now_s + NO_SPACE_PAUSE_FACTOR * (now_s - began_s)
            # The path in an OSError has the file's hash, which would confirm a guess of its bytes.
            if isinstance(error, OSError):
                reason = str(error.strerror)
            else:
                reason = str(error)
            if self._missing[name] != reason:
                log.warning("content_copy_failed", job=job, error=reason)
            self._missing[name] = reason
            return
        del self._missing[name]

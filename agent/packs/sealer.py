"""Seals finished attempts in threads, so that neither a task nor a report waits for that."""

import asyncio
import threading
from collections import deque
from collections.abc import Sequence
from contextlib import suppress
from typing import Final

import structlog
from msgspec import Struct, field

from trimast.agent.packs.format import Entry, PackKind, choose_kind
from trimast.agent.packs.sandbox_sealer import SandboxSealer
from trimast.agent.packs.store import PackStore
from trimast.agent.packs.writer import PackWriter, SyncFailed
from trimast.agent.sandbox.sandboxes import SandboxRecord, Stage
from trimast.auth.principal import current_user, working_for
from trimast.model.backoff import exponential_delay_ms
from trimast.model.ids import JobName
from trimast.model.jobs.checkpoints import CheckpointId
from trimast.model.jobs.info import InstanceId
from trimast.process.fair_threads import FairThreads
from trimast.process.fatal import start_critical_task

log = structlog.get_logger()

BATCH_WAIT_S: Final = 0.2
"""The attempts of a job that finish within this time share a pack, unless a copy is ordered."""
RETRY_FIRST_MS: Final = 2_000
RETRY_MAX_MS: Final = 600_000
CLOSE_WAIT_S: Final = 10.0
THREADS_PER_USER: Final = 4


class _Lane(Struct):
    """The work on the attempts of one job.

    Attributes:
        sealed: Resolves when `waiting` has been tried.
        sealing: Resolves when the batch in progress has been tried.
    """

    waiting: list[SandboxRecord] = field(default_factory=list)
    is_urgent: asyncio.Event = field(default_factory=asyncio.Event)
    sealed: asyncio.Event = field(default_factory=asyncio.Event)
    sealing: asyncio.Event | None = None
    task: asyncio.Task[None] | None = None


class Sealer:
    """Takes sandboxes from `Stage.OPEN` to `Stage.SEALED`. One that fails is tried again.

    Args:
        rotation: The lock of the log rotation.
    """

    def __init__(self, store: PackStore, rotation: threading.Lock) -> None:
        self._store = store
        self._rotation = rotation
        self._threads = FairThreads("seal", THREADS_PER_USER, current_user=current_user)
        self._lanes: dict[JobName, _Lane] = {}
        self._failure_counts: dict[SandboxRecord, int] = {}
        """The sandboxes that are waiting, in progress, or due for another try."""
        self._is_closing = False

    @property
    def backlog(self) -> int:
        return sum(len(lane.waiting) for lane in self._lanes.values())

    def seal_soon(self, record: SandboxRecord) -> None:
        """Seal the sandbox of a finished task, if it needs that."""
        if _is_due(record) and record not in self._failure_counts:
            self._failure_counts[record] = 0
            self._enqueue(record)

    def has_failed(self, record: SandboxRecord) -> bool:
        """Return whether a sandbox is unsealed, although it has had its turn."""
        return record.stage is not Stage.SEALED and self._failure_counts.get(record) != 0

    async def flush(self, job: JobName, timeout_s: float) -> bool:
        """Seal the finished attempts of a job now. Return False if that is still in progress."""
        lane = self._lanes.get(job)
        if lane is None:
            return True
        awaited = lane.sealing
        if lane.waiting:
            lane.is_urgent.set()
            awaited = lane.sealed
        if awaited is not None:
            try:
                await asyncio.wait_for(awaited.wait(), timeout_s)
            except TimeoutError:
                return False
        return True

    async def close(self) -> None:
        """Finish the pending work, since the machine may be about to shut down."""
        self._is_closing = True
        tasks = [lane.task for lane in self._lanes.values() if lane.task is not None]
        for lane in self._lanes.values():
            lane.is_urgent.set()
        if tasks:
            _, unfinished = await asyncio.wait(tasks, timeout=CLOSE_WAIT_S)
            for task in unfinished:
                task.cancel()
        self._threads.shutdown(wait=False)

    def _enqueue(self, record: SandboxRecord) -> None:
        if self._is_closing or not _is_due(record):
            del self._failure_counts[record]
            return
        job = InstanceId.parse(record.key.task_id).job
        lane = self._lanes.setdefault(job, _Lane())
        lane.waiting.append(record)
        if lane.task is None:
            with working_for(record.owner):
                lane.task = start_critical_task(self._work(job, lane))

    async def _work(self, job: JobName, lane: _Lane) -> None:
        while lane.waiting:
            if not self._is_closing:
                with suppress(TimeoutError):
                    await asyncio.wait_for(lane.is_urgent.wait(), BATCH_WAIT_S)
            lane.is_urgent.clear()
            batch = lane.waiting
            lane.waiting = []
            lane.sealing = lane.sealed
            lane.sealed = asyncio.Event()
            await self._threads.run(self.seal, job, batch)
            for record in batch:
                self._conclude(record)
            lane.sealing.set()
        del self._lanes[job]

    def _conclude(self, record: SandboxRecord) -> None:
        failures = self._failure_counts.pop(record)
        if _is_due(record):
            self._failure_counts[record] = failures + 1
            delay_ms = exponential_delay_ms(failures, first_ms=RETRY_FIRST_MS, max_ms=RETRY_MAX_MS)
            asyncio.get_running_loop().call_later(delay_ms / 1000, self._enqueue, record)

    def seal(self, job: JobName, records: Sequence[SandboxRecord]) -> None:
        """Seal sandboxes of one job, and set the stage of those that succeed. This blocks."""
        groups: dict[tuple[str, PackKind, CheckpointId | None], deque[SandboxRecord]] = {}
        for record in records:
            with suppress(OSError):
                if not self._is_sealed_already(job, record):
                    # An attempt with a checkpoint is alone, since its successor replaces its files.
                    kind = choose_kind(is_stored=record.is_stored, has_failed=record.has_failed)
                    key = (record.owner, kind, record.checkpoint)
                    groups.setdefault(key, deque()).append(record)
        for (owner, kind, _), group in groups.items():
            while group:
                self._write_pack(job, owner, kind, group)

    def seal_tails(self, record: SandboxRecord) -> None:
        """Seal the end of a service's output, and leave its sandbox as it is. Raises OSError."""
        instance = InstanceId.parse(record.key.task_id)
        entry = Entry(instance.number, instance.attempt, record.fence)
        with self._store.write(record.owner, PackKind.FAILED) as writer:
            with writer.add_record(entry) as rows:
                SandboxSealer(record.path, rows, self._rotation).seal_tails()
            self._store.publish(instance.job, writer)

    def _is_sealed_already(self, job: JobName, record: SandboxRecord) -> bool:
        """Recognize a sandbox whose pack was published right before the agent's restart."""
        if not record.is_from_earlier_process:
            return False
        instance = InstanceId.parse(record.key.task_id)
        entries = (sealed.entry for sealed in self._store.find(job, [instance.number]))
        if (instance.attempt, record.fence) in ((e.attempt, e.fence) for e in entries):
            record.stage = Stage.SEALED
        return record.stage is Stage.SEALED

    def _write_pack(
        self, job: JobName, owner: str, kind: PackKind, records: deque[SandboxRecord]
    ) -> None:
        """Take as many records as suit one pack, and seal them."""
        added: list[SandboxRecord] = []
        try:
            with self._store.write(owner, kind) as writer:
                while records and not writer.is_full:
                    record = records.popleft()
                    if self._try_add(writer, record):
                        added.append(record)
                if added:
                    self._store.publish(job, writer)
        except OSError as error:
            log.warning("pack_not_written", job=job, error=error.strerror)
            records.clear()
            if isinstance(error, SyncFailed):
                for record in added:
                    record.stage = Stage.INTERRUPTED
            return
        for record in added:
            record.stage = Stage.SEALED

    def _try_add(self, writer: PackWriter, record: SandboxRecord) -> bool:
        instance = InstanceId.parse(record.key.task_id)
        entry = Entry(instance.number, instance.attempt, record.fence)
        try:
            with writer.add_record(entry) as rows:
                sealer = SandboxSealer(record.path, rows, self._rotation, self._list_linked(record))
                sealer.seal()
        except OSError as error:
            # The error may name a file, and anybody may read the log.
            log.warning("attempt_not_sealed", task_id=record.key.task_id, errno=error.errno)
            return False
        record.has_scratch = sealer.has_scratch
        return True

    def _list_linked(self, record: SandboxRecord) -> set[int]:
        """Return the inodes of the checkpoint that was taken from a sandbox."""
        if record.checkpoint is None:
            return set()
        held = self._store.find_checkpoint(record.checkpoint)
        if held is None:
            return set()
        return {path.stat().st_ino for path in self._store.path_of_checkpoint(held).iterdir()}


def _is_due(record: SandboxRecord) -> bool:
    if record.has_partial_files:
        return False  # It was stopped for its size, and must not take further space.
    return record.stage is Stage.OPEN and record.is_finished and not record.is_forgotten

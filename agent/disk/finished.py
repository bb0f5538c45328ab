"""Garbage collection of finished sandboxes.

A sandbox is released when the masters know that its task has terminated, and so only after its
results were uploaded. Once it is also sealed, only its scratch files stay. Users choose how long
work on their sandboxes takes, so each has a share of the threads, and no round depends on the end
of that work.
"""

import asyncio
from collections import Counter as Tally
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import Final

import structlog
from msgspec import Struct, field
from prometheus_client import CollectorRegistry, Counter, Gauge

from trimast.agent.disk.deletions import DeletionRecord
from trimast.agent.disk.jobs import READ_GRACE_MS, FindRunning, Job, Jobs
from trimast.agent.disk.policy import BATCH_MAX, Delete, FileGroup, Kind, Reason
from trimast.agent.packs.sealer import Sealer
from trimast.agent.sandbox import contents
from trimast.agent.sandbox.contents import Sidecar, Size, sum_sizes
from trimast.agent.sandbox.sandboxes import Sandboxes, SandboxRecord, Stage
from trimast.agent.sandbox.trash import empty_trash, move_to_trash
from trimast.auth.principal import current_user, working_for
from trimast.model.jobs.info import JOBS, InstanceId
from trimast.process.fair_threads import FairThreads
from trimast.process.fatal import start_critical_task
from trimast.process.tree_walk import TreeTooLarge

log = structlog.get_logger()

BACKLOG_MAX: Final = 32
"""A user's tasks start more slowly while more copies of input or batches wait to be deleted."""
CLEARED_MAX: Final = 5_000
"""The most sandboxes that one call of `clear_sealed` examines."""
_VISITS_PER_CALL: Final = 32
_INPUT_VISITS: Final = (Kind.INPUT, Kind.STORED)


class FinishedSandbox(Struct, eq=False):
    """A released sandbox.

    Attributes:
        job: None for the task of a framework.
        size: Until the sandbox is measured, that of the last walk while its task ran.
        scratch: The part of the size that is input or scratch.
        visit: The work that is due or in progress: INPUT or SCRATCH to delete that and to measure
            the sandbox, STORED to delete what a pack has and to measure it, RESULT only to measure.
    """

    record: SandboxRecord
    job: Job | None
    size: Size
    scratch: Size = field(default_factory=Size)
    visit: Kind | None = None
    is_too_large: bool = False

    @property
    def is_needed(self) -> bool:
        """See `FileGroup`. An attempt that was stopped for its files must not block its retry."""
        is_unfinished = self.job is not None and self.job.is_unfinished
        is_garbage = self.record.has_partial_files or self.record.stage is Stage.SEALED
        return is_unfinished and not is_garbage

    @property
    def is_unfetched(self) -> bool:
        """See `FileGroup`. What an attempt without success has written is a log."""
        if self.job is None or self.record.has_failed or self.record.has_partial_files:
            return False
        is_unsealed = self.record.stage is not Stage.SEALED
        return self.job.is_unfetched and is_unsealed and _classify(self) is Kind.RESULT


class _Backlog(Struct):
    """The unfinished work on the sandboxes of one user."""

    visits: deque[FinishedSandbox] = field(default_factory=deque)
    input_count: int = 0
    visitor: asyncio.Task[None] | None = None
    deletions: dict[asyncio.Task[None], Size] = field(default_factory=dict)


class FinishedSandboxes:
    """The released sandboxes. Each is measured once, and again after the agent has changed it."""

    def __init__(
        self,
        sandboxes: Sandboxes,
        sealer: Sealer,
        find_running: FindRunning,
        registry: CollectorRegistry,
    ) -> None:
        self._sealer = sealer
        self._sandboxes = sandboxes
        self.jobs: Final = Jobs(find_running)
        self.deletions: Final = DeletionRecord(sandboxes.root / ".deletions.json")
        self._finished: dict[SandboxRecord, FinishedSandbox] = {}
        self._awaiting_seal: dict[FinishedSandbox, bool] = {}
        """Whether each has been left for so long that it was measured like any other."""
        self._backlogs: dict[str, _Backlog] = {}
        self._unknown: set[FinishedSandbox] = set()
        """The sandboxes from before the agent's start that have yet to be measured."""
        self._visit_threads = FairThreads("measure", 4, current_user=current_user)
        self._delete_threads = FairThreads("delete", 2, current_user=current_user)
        self._deleted = Counter(
            "trimast_agent_sandboxes_deleted_total",
            "Deleted sandboxes and packs, by reason. With disk_full, a running job has lost logs.",
            ["reason"],
            registry=registry,
        )
        for reason in set(Reason) - {Reason.YIELD}:
            self._deleted.labels(reason)
        Gauge(
            "trimast_agent_sandboxes_kept",
            "Sandboxes of terminated tasks. Those of jobs stay only if they have scratch files.",
            registry=registry,
        ).set_function(lambda: len(self._finished))
        Gauge(
            "trimast_agent_collector_behind",
            "1 while tasks start more slowly, because the disk cannot delete sandboxes as fast.",
            registry=registry,
        ).set_function(lambda: bool(sandboxes.slowed_owners))

    @property
    def is_complete(self) -> bool:
        """Whether all sandboxes from before the agent's start have been measured."""
        return not self._unknown

    async def open(self) -> list[asyncio.Task[None]]:
        """Load the reasons of earlier deletions, and start to finish those deletions."""
        await asyncio.to_thread(self.deletions.load)
        return [self._start_deletion("", Size(), lambda: empty_trash(self._sandboxes.root))]

    async def take_released(self, estimate: Callable[[Path], Size]) -> list[asyncio.Task[None]]:
        """Take over the newly released sandboxes, and return the work that this has started."""
        started: list[asyncio.Task[None]] = []
        for number, record in enumerate(self._sandboxes.take_released(), 1):
            job = None
            if record.key.framework_id == JOBS:
                name = InstanceId.parse(record.key.task_id).job
                job = self.jobs.add_user(record.owner, name, record.fence)
            sandbox = FinishedSandbox(record, job, estimate(record.path))
            self._finished[record] = sandbox
            if record.stage is Stage.OPEN and not record.has_partial_files:
                self._sealer.seal_soon(record)
                self._awaiting_seal[sandbox] = False
            elif record.is_disposable:
                self._awaiting_seal[sandbox] = False
            else:
                started += self._schedule(sandbox, _choose_first_visit(sandbox))
                if record.is_recovered:
                    self._unknown.add(sandbox)
            if number % BATCH_MAX == 0:
                await asyncio.sleep(0)
        return started

    def clear_sealed(self) -> list[asyncio.Task[None]]:
        """Start to delete what packs have from the released sandboxes, and return that work."""
        started: list[asyncio.Task[None]] = []
        empty: dict[str, list[FinishedSandbox]] = {}
        for sandbox, is_measured in list(islice(self._awaiting_seal.items(), CLEARED_MAX)):
            record = sandbox.record
            del self._awaiting_seal[sandbox]
            if record.is_forgotten:
                continue
            # The stage comes first: a reader that arrives after this check takes the pack.
            if not record.is_disposable or record.reader_count or sandbox.visit is not None:
                if not is_measured and self._sealer.has_failed(record):
                    started += self._schedule(sandbox, _choose_first_visit(sandbox))
                    is_measured = True
                self._awaiting_seal[sandbox] = is_measured
            elif record.has_scratch and record.stage is Stage.SEALED:
                started += self._schedule(sandbox, Kind.STORED)
            else:
                self._drop(sandbox)
                self._sandboxes.forget(record)
                empty.setdefault(record.owner, []).append(sandbox)
        return started + [self._start_removal(owner, owned) for owner, owned in empty.items()]

    def _drop(self, sandbox: FinishedSandbox) -> None:
        if self._finished.pop(sandbox.record, None) is not None and sandbox.job is not None:
            self.jobs.remove_user(sandbox.job)

    def list_trash(self) -> list[FileGroup]:
        """Return a group for the unfinished deletions of each user."""
        return [
            FileGroup("trash", user, Kind.TRASH, sum_sizes(backlog.deletions.values()))
            for user, backlog in self._backlogs.items()
        ]

    def list_groups(self, now_ms: int) -> Iterator[FileGroup]:
        """Yield the groups of all sandboxes. There are many, so this runs in a worker thread."""
        for sandbox in list(self._finished.values()):
            record = sandbox.record
            visit = sandbox.visit
            scratch = sandbox.scratch
            age_ms = now_ms - record.since_ms
            if any(scratch):
                kind = Kind.INPUT if record.has_input else Kind.SCRATCH
                if visit is not None:
                    kind = Kind.TRASH
                yield FileGroup(sandbox, record.owner, kind, scratch, age_ms=age_ms)
            is_recent = False
            if sandbox.job is not None:
                is_recent = min(age_ms, now_ms - sandbox.job.seen_unfinished_ms) < READ_GRACE_MS
            is_busy = visit is not None or self._awaiting_seal.get(sandbox) is False
            kind = Kind.PINNED if is_busy else _classify(sandbox)
            if is_busy and record.is_disposable:
                kind = Kind.TRASH
            yield FileGroup(
                key=sandbox,
                owner=record.owner,
                kind=kind,
                size=sandbox.size.minus(scratch) if any(scratch) else sandbox.size,
                age_ms=age_ms,
                is_needed=sandbox.is_needed,
                is_unfetched=sandbox.is_unfetched,
                is_recent=is_recent,
            )

    async def delete(self, deletions: Iterable[Delete]) -> list[asyncio.Task[None]]:
        """Start to delete sandboxes, or their input or scratch, and return that work."""
        victims: dict[FinishedSandbox, Reason] = {}
        pruned: dict[FinishedSandbox, Kind] = {}
        for group, reason, _amount in deletions:
            if not isinstance(group.key, FinishedSandbox) or group.key.record.is_forgotten:
                continue
            if group.kind in (Kind.STORED, Kind.RESULT):
                victims[group.key] = reason
            else:
                pruned[group.key] = group.kind
        started: list[asyncio.Task[None]] = []
        for sandbox, kind in pruned.items():
            if sandbox not in victims and sandbox.visit is None:
                started += self._schedule(sandbox, kind)
        if pruned:
            log.info("sandboxes_pruned", count=len(pruned))
        if victims:
            started += await self._delete_whole(victims)
        return started

    def close(self) -> None:
        """Cancel the work that has not started."""
        self.jobs.close()
        for backlog in self._backlogs.values():
            for task in (backlog.visitor, *backlog.deletions):
                if task is not None:
                    task.cancel()

    async def _delete_whole(
        self, victims: dict[FinishedSandbox, Reason]
    ) -> list[asyncio.Task[None]]:
        """Delete sandboxes. Readers cannot find them from before their first file is deleted."""
        for reason, count in Tally(victims.values()).items():
            self.count_deleted(reason, count)
        by_owner: dict[str, list[FinishedSandbox]] = {}
        for sandbox, reason in victims.items():
            if sandbox.job is not None and sandbox.record.stage is not Stage.SEALED:
                self.deletions.add(sandbox.job.name, sandbox.record.fence, reason)
            self._drop(sandbox)
            self._sandboxes.forget(sandbox.record)
            by_owner.setdefault(sandbox.record.owner, []).append(sandbox)
        await asyncio.to_thread(self.deletions.save)
        return [self._start_removal(owner, owned) for owner, owned in by_owner.items()]

    def count_deleted(self, reason: Reason, count: int) -> None:
        self._deleted.labels(reason).inc(count)
        log.info("sandboxes_deleted", count=count, reason=str(reason))

    def _start_removal(self, owner: str, owned: Sequence[FinishedSandbox]) -> asyncio.Task[None]:
        def remove() -> None:
            prefix = move_to_trash(self._sandboxes, [sandbox.record for sandbox in owned])
            empty_trash(self._sandboxes.root, prefix)

        return self._start_deletion(owner, sum_sizes(sandbox.size for sandbox in owned), remove)

    def _start_deletion(
        self, user: str, size: Size, work: Callable[[], None]
    ) -> asyncio.Task[None]:
        def on_done(task: asyncio.Task[None]) -> None:
            del self._backlogs[user].deletions[task]
            self._review_backlog(user)

        with working_for(user):
            task = start_critical_task(self._delete_threads.run(work))
        task.add_done_callback(on_done)
        self._backlogs.setdefault(user, _Backlog()).deletions[task] = size
        self._review_backlog(user)
        return task

    def _schedule(self, sandbox: FinishedSandbox, visit: Kind) -> list[asyncio.Task[None]]:
        """Queue a visit, and return the user's visitor if it has had to be started."""
        user = sandbox.record.owner
        backlog = self._backlogs.setdefault(user, _Backlog())
        sandbox.visit = visit
        if visit is Kind.RESULT:
            backlog.visits.append(sandbox)
        else:
            backlog.visits.appendleft(sandbox)  # What frees space comes first.
            backlog.input_count += visit in _INPUT_VISITS
        self._review_backlog(user)
        if backlog.visitor is not None:
            return []
        with working_for(user):
            backlog.visitor = start_critical_task(self._visit_all(user, backlog))
        return [backlog.visitor]

    async def _visit_all(self, user: str, backlog: _Backlog) -> None:
        while backlog.visits:
            count = min(_VISITS_PER_CALL, len(backlog.visits))
            batch = [backlog.visits.popleft() for _ in range(count)]
            backlog.input_count -= sum(sandbox.visit in _INPUT_VISITS for sandbox in batch)
            await self._visit_threads.run(_visit_each, batch)
            self._unknown.difference_update(batch)
            self._review_backlog(user)
        backlog.visitor = None
        self._review_backlog(user)

    def _review_backlog(self, user: str) -> None:
        backlog = self._backlogs[user]
        if max(backlog.input_count, len(backlog.deletions)) > BACKLOG_MAX:
            self._sandboxes.slowed_owners.add(user)
        else:
            self._sandboxes.slowed_owners.discard(user)
        if not (backlog.visits or backlog.visitor or backlog.deletions):
            del self._backlogs[user]


def _choose_first_visit(sandbox: FinishedSandbox) -> Kind:
    # Frameworks expect to find fetched files, so theirs stay while there is room.
    if sandbox.record.has_input and sandbox.job is not None:
        return Kind.INPUT
    return Kind.RESULT


def _classify(sandbox: FinishedSandbox) -> Kind:
    # No reader can list the results of a sandbox that is too large to be measured.
    if sandbox.record.is_stored or sandbox.is_too_large or sandbox.record.stage is Stage.SEALED:
        return Kind.STORED
    return Kind.RESULT


def _visit_each(batch: Iterable[FinishedSandbox]) -> None:
    for sandbox in batch:
        record = sandbox.record
        if not record.is_recovered:
            with suppress(OSError):  # After a restart, its files are then merely kept for longer.
                if record.is_stored:
                    contents.write_sidecar(record.path, Sidecar.STORED, b"")
                elif record.has_failed:
                    contents.write_sidecar(record.path, Sidecar.FAILED, b"")
        _prune(sandbox)
        _measure(sandbox)
        sandbox.visit = None


def _prune(sandbox: FinishedSandbox) -> None:
    record = sandbox.record
    try:
        if sandbox.visit is Kind.INPUT:
            record.has_input = False
            contents.delete_input(record.path)
        elif sandbox.visit is Kind.STORED:
            record.has_input = False
            contents.delete_sealed(record.path)
        elif sandbox.visit is Kind.SCRATCH:
            contents.delete_scratch(record.path)
    except OSError as error:
        log.warning("sandbox_not_collected", path=str(record.path), error=error.strerror)


def _measure(sandbox: FinishedSandbox) -> None:
    scratch = Size()
    try:
        sandbox.size, scratch = contents.measure(sandbox.record.path)
    except FileNotFoundError:  # An operator has deleted it.
        sandbox.size = Size()
    except OSError as error:
        log.warning("sandbox_not_measured", path=str(sandbox.record.path), error=str(error))
        sandbox.is_too_large = isinstance(error, TreeTooLarge)
    # Scratch that could not be deleted stays until the whole sandbox goes.
    sandbox.scratch = Size() if sandbox.visit is Kind.SCRATCH else scratch

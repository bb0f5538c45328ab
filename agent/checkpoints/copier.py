"""Decides when to copy the checkpoint directory of each running task, and tells the leader.

The leader then treats a copy like any other checkpoint, and has a second agent fetch it.
"""

import asyncio
import math
import time
from collections.abc import Awaitable, Callable
from contextlib import ExitStack, closing
from functools import partial
from pathlib import Path
from typing import Final

import structlog
from msgspec import Struct
from msgspec.structs import replace

from trimast.agent.checkpoints.archive import Baseline, check_size, check_unchanged, list_stamps
from trimast.agent.checkpoints.builder import CheckpointBuilder, RunningCopy
from trimast.agent.checkpoints.carried import ResultsChanging
from trimast.agent.checkpoints.listing import Listing
from trimast.agent.checkpoints.snapshot import DirectoryWatch, Snapshot
from trimast.agent.core.state import AgentState
from trimast.agent.core.tasks.task import FullDisk, Phase, Task
from trimast.agent.packs.segments import StillChanging
from trimast.agent.sandbox.contents import Sidecar, read_sidecar
from trimast.agent.sandbox.fetcher.transfer import StopFlag, run_stoppable
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.auth.principal import current_user, working_for
from trimast.model.ids import AgentId, LaunchId
from trimast.model.jobs.checkpoints import (
    CheckpointId,
    CheckpointPlan,
    RoundReport,
    RoundStep,
    copy_fence,
)
from trimast.model.strings import printable
from trimast.process.fair_threads import FairThreads
from trimast.process.fatal import start_critical_task

log = structlog.get_logger()

POLL_S: Final = 1.0
QUIET_S: Final = 3.0
"""A save usually has no longer pause between two of its files."""
INTERVAL_S: Final = 20.0
"""The shortest time from one copy to the next."""
OVERDUE_S: Final = 30.0
"""Changes that have waited this long for quiet are copied at any moment."""
TRIES_PER_POLL: Final = 5
IDLE_PER_BUSY: Final = 9
"""So listings and copies take at most a tenth of the time."""
RUNNING_PER_FROZEN: Final = 49
"""So a task whose files never rest is frozen for at most a fiftieth of the time."""
FREEZE_S: Final = 0.05
"""The time that the launcher gets to freeze a task. A snapshot notices if it has not."""
THREADS_PER_USER: Final = 2
NEVER_STILL: Final = "its files change faster than they can be copied"
NO_ROUND: Final = "it waits for the leader, for a transfer, or for the rest of its gang"


class CopierContext(Struct, frozen=True):
    """What the copies of all tasks share.

    Attributes:
        join_round: See `MasterLink.join_round`.
        find_limit: Returns the disk limit of a task in bytes, or None.
        find_full_disk: Returns when the disk was full while a task ran, or None.
        hold_still: Freezes a task with True, and thaws it with False, as far as that is possible.
    """

    state: AgentState
    builder: CheckpointBuilder
    sandboxes: Sandboxes
    join_round: Callable[[AgentId, RoundReport], Awaitable[int]]
    find_limit: Callable[[Task], int | None]
    find_full_disk: Callable[[LaunchId], FullDisk | None]
    hold_still: Callable[[LaunchId, bool], None] = lambda _launch, _is_still: None


class Copiers:
    """Gives each running task with a checkpoint directory its `_Copier`."""

    def __init__(self, context: CopierContext) -> None:
        self._context = context
        self._threads = FairThreads("checkpoint-copy", THREADS_PER_USER, current_user=current_user)
        self._running: dict[LaunchId, tuple[_Copier, asyncio.Task[None]]] = {}

    def find_problem(self, launch: LaunchId) -> str:
        """Return why the latest changes of a task have no copy, or ""."""
        running = self._running.get(launch)
        return "" if running is None else running[0].problem

    async def keep_copying(self) -> None:
        try:
            while True:
                await asyncio.sleep(POLL_S)
                self._follow_tasks()
        finally:
            for _, work in self._running.values():
                work.cancel()

    def _follow_tasks(self) -> None:
        state = self._context.state
        wanted = {
            LaunchId(task.key, task.fence): (task, task.metadata.checkpoint)
            for task in state.tasks.values()
            if task.metadata.checkpoint is not None and task.phase is Phase.RUNNING
        }
        for launch in self._running.keys() - wanted.keys():
            _, work = self._running.pop(launch)
            work.cancel()
        for launch in wanted.keys() - self._running.keys():
            assert state.agent_id is not None
            sandbox = self._context.sandboxes.path(state.agent_id, *launch)
            copier = _Copier(self._context, self._threads, *wanted[launch], sandbox)
            with working_for(self._context.sandboxes.owner_at(sandbox)):
                self._running[launch] = copier, start_critical_task(copier.run())


class _Copier:
    """Copies the directory of one task.

    Attributes:
        problem: Why changes are overdue for a copy, or "".
    """

    def __init__(
        self,
        context: CopierContext,
        threads: FairThreads,
        task: Task,
        plan: CheckpointPlan,
        sandbox: Path,
    ) -> None:
        self.problem = ""
        self._context = context
        self._threads = threads
        self._task = task
        self._launch = LaunchId(task.key, task.fence)
        self._plan = plan
        self._is_gang = plan.is_taken_after_success
        self._sandbox = sandbox
        self._watch = DirectoryWatch(sandbox, plan.directory)
        self._stop = StopFlag()
        self._baseline: Baseline | None = None
        self._copied: tuple[CheckpointId, Listing] | None = None
        self._copied_s = -math.inf
        self._unchanged_s = time.monotonic()
        """The last time at which the directory is known to have been equal to its checkpoint."""
        self._busy_s = 0.0
        self._is_restless = False
        """Whether the next try should freeze the task."""
        self._may_freeze_s = -math.inf
        self._frozen_s: float | None = None
        self._newest = "them"
        """The file that has changed last, apart from growing logs."""

    async def run(self) -> None:
        while True:
            self._busy_s = 0.0
            try:
                await self._poll()
            except StillChanging:
                remedy = f"save {self._newest} less often, or outside the directory"
                self._report_delay(f"{NEVER_STILL}; {remedy}")
            except OSError as error:
                # The error may name a file, so only the owner's `job show` has it.
                if not self.problem:
                    log.warning("directory_not_copied", job=self._plan.id.job, errno=error.errno)
                self.problem = printable(error.strerror or str(error))
            await asyncio.sleep(max(POLL_S, IDLE_PER_BUSY * self._busy_s))

    @property
    def _is_overdue(self) -> bool:
        return time.monotonic() >= self._unchanged_s + OVERDUE_S

    def _report_delay(self, reason: str) -> None:
        if self._is_overdue:
            self.problem = reason

    async def _poll(self) -> None:
        has_changes, is_quiet = await self._work(self._examine)
        if not has_changes:
            self._unchanged_s = time.monotonic()
            self.problem = ""
        is_ready = (is_quiet or self._is_overdue) and self._task.kill is None
        if not is_ready or time.monotonic() < self._copied_s + INTERVAL_S:
            return
        if not has_changes and not self._is_gang:  # Another member may need the round.
            return
        for tries_left in reversed(range(TRIES_PER_POLL)):
            try:
                await self._join_round(has_changes=has_changes)
            except StillChanging as error:
                # Results outside the directory must not delay its copy.
                self._is_restless = self._is_overdue or isinstance(error, ResultsChanging)
                is_costly = self._is_gang or self._busy_s > POLL_S
                if not (self._is_restless and tries_left) or is_costly:
                    raise
            else:
                return

    def _examine(self) -> tuple[bool, bool]:
        """Return whether the directory differs from its newest checkpoint, and whether it rests."""
        listing = self._watch.refresh()
        is_quiet = self._watch.measure_quiet_s() >= QUIET_S
        entries = listing.entries
        files = (path for path in entries.keys() - self._watch.logs if entries[path].has_contents)
        self._newest = printable(
            max(files, key=lambda path: entries[path].ctime_ns, default="them")
        )
        if self._copied is not None:
            copy_id, copied = self._copied
            # A copy that the log has not recorded is deleted.
            is_lost = self._context.builder.store.find_checkpoint(copy_id) is None
            return is_lost or listing.entries != copied.entries, is_quiet
        if self._baseline is None:
            self._baseline = read_sidecar(self._sandbox, Sidecar.CHECKPOINT, Baseline) or Baseline(
                {}
            )
        return list_stamps(listing) != self._baseline.stamps, is_quiet

    async def _join_round(self, *, has_changes: bool) -> None:
        context = self._context
        ready = RoundReport(self._plan.id, RoundStep.READY, has_changes=has_changes)
        round_ms = await self._send(ready)
        if not round_ms:
            self._report_delay(NO_ROUND)
            return
        began_s = time.monotonic()
        copy_id = replace(self._plan.id, fence=copy_fence(round_ms))
        owner = context.sandboxes.owner_at(self._sandbox)
        copy = RunningCopy(copy_id, self._plan, owner, self._stop, context.find_limit(self._task))
        with ExitStack() as cleanup:
            if self._is_restless and began_s >= self._may_freeze_s:
                await self._freeze(copy, cleanup)
            snapshot = cleanup.enter_context(closing(Snapshot(self._watch, self._stop)))
            await self._work(snapshot.pin)
            is_quiet = self._watch.measure_quiet_s() >= QUIET_S
            listed = RoundReport(self._plan.id, RoundStep.LISTED, round_ms)
            if self._is_gang and not await self._send(listed):
                self._report_delay(NO_ROUND)
                return
            full_disk = context.find_full_disk(self._launch)
            await self._work(partial(_confirm, snapshot, copy.bytes_max, full_disk))
            held = await self._work(partial(context.builder.take_snapshot, copy, snapshot))
        self._is_restless = False
        copied = replace(listed, step=RoundStep.COPIED, copy=held.report(), is_quiet=is_quiet)
        self._copied_s = began_s
        if await self._send(copied):
            self._copied = copy_id, snapshot.listing
            self._unchanged_s = began_s
            self.problem = ""

    async def _freeze(self, copy: RunningCopy, cleanup: ExitStack) -> None:
        """Copy what rests, and then freeze the task until the other files have been read."""
        builder = self._context.builder
        loop = asyncio.get_running_loop()
        draft = ExitStack()
        staging = await self._work(lambda: draft.enter_context(builder.store.draft()))
        cleanup.callback(self._threads.submit, draft.close)
        await self._work(lambda: builder.stage_resting(copy, self._watch.refresh(), staging))
        self._frozen_s = time.monotonic()
        self._context.hold_still(self._launch, True)
        cleanup.callback(self._thaw)
        copy.on_read = partial(loop.call_soon_threadsafe, self._thaw)
        await asyncio.sleep(FREEZE_S)

    def _thaw(self) -> None:
        if self._frozen_s is not None:
            self._context.hold_still(self._launch, False)
            now_s = time.monotonic()
            self._may_freeze_s = now_s + RUNNING_PER_FROZEN * (now_s - self._frozen_s)
            self._frozen_s = None

    async def _send(self, report: RoundReport) -> int:
        assert self._context.state.agent_id is not None
        return await self._context.join_round(self._context.state.agent_id, report)

    async def _work[T](self, work: Callable[[], T]) -> T:
        def measure() -> T:
            began_s = time.monotonic()
            try:
                return work()
            finally:
                self._busy_s += time.monotonic() - began_s

        return await run_stoppable(self._threads, self._stop, measure)


def _confirm(snapshot: Snapshot, bytes_max: int | None, full_disk: FullDisk | None) -> None:
    snapshot.confirm()
    check_size(snapshot.listing, bytes_max)
    check_unchanged(snapshot.listing, full_disk)

"""The control loop for disk space: measure the usage, apply the policy, and act on it."""

import asyncio
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

import structlog
from msgspec.structs import replace
from prometheus_client import CollectorRegistry, Counter

from trimast.agent.core import events as ev
from trimast.agent.core.effects import StartProcess
from trimast.agent.core.tasks.task import OverDisk, Phase
from trimast.agent.disk import policy
from trimast.agent.disk.collector import Bundle, Collector
from trimast.agent.disk.finished import FinishedSandbox, FinishedSandboxes
from trimast.agent.disk.free_space import UNLIMITED, read_disk
from trimast.agent.disk.jobs import Job
from trimast.agent.disk.policy import (
    Action,
    Delete,
    FileGroup,
    Kind,
    Limits,
    Reason,
    Refuse,
    Stop,
    StopCause,
)
from trimast.agent.disk.quotas import can_limit_growth, limit_users
from trimast.agent.disk.usage import Sources, Usage
from trimast.agent.runtime.input_room import InputRoom
from trimast.agent.sandbox.contents import UNMEASURABLE_BYTES, Size, sum_by_user
from trimast.agent.sandbox.disk_usage import DiskLimits
from trimast.agent.sandbox.fetcher.settings import Unavailable
from trimast.model.disk_use import DiskUse, UserDiskUse, advise_on_results, summarize_disk_use
from trimast.model.ids import LaunchId, TaskKey
from trimast.model.units import format_mib
from trimast.process.clock import monotonic_ms

log = structlog.get_logger()

POLL_S: Final = 0.1
"""The interval between readings of the free space while tasks run. A reading walks no files."""
ROUND_MS: Final = 1_000
MS_PER_GROUP: Final = 1
"""While the disk has room, rounds pause for longer if there are many file groups."""
CHANGE_PARTS: Final = 16
"""All trees are walked at once when the free space has changed by its size divided by this."""
WORK_WAIT_S: Final = 1.0
"""After this time, walks and deletions continue in the background."""
CLOCK_SAVED_MS: Final = 60_000
_DECISIONS_MAX: Final = 4
_UNMEASURABLE: Final = (
    "The sandbox cannot be measured, so it counts as over its disk limit; create fewer files, or"
    " nest them less deeply"
)


class _Decision(NamedTuple):
    """The result of the policy for one reading of the disk.

    Attributes:
        doubtful: The jobs about which the leader must be asked before the actions are taken.
        totals, unfetched: The space of each user, and the part that only they can release.
        copy_floor: The free space that copies from other agents must leave.
    """

    free: Size
    actions: list[Action]
    is_short: bool
    doubtful: set[Job]
    totals: dict[str, Size]
    group_count: int
    unfetched: dict[str, Size]
    copy_floor: Size


class DiskController:
    """Enforces the policy of `policy.py`.

    Args:
        limits: Their `capacity` is replaced at each reading.
        task_limits: The limit of each task.
        every_ms: The interval between walks while the disk has room.
        inputs: The input that is being written for tasks that have not started.
    """

    def __init__(
        self,
        work_dir: Path,
        sources: Sources,
        finished: FinishedSandboxes,
        collector: Collector,
        submit: Callable[[ev.DiskExceeded], None],
        *,
        limits: Limits,
        task_limits: DiskLimits,
        every_ms: int,
        inputs: InputRoom,
        registry: CollectorRegistry,
        disk: Callable[[Path], tuple[Size, Size]] = read_disk,
    ) -> None:
        self._work_dir = work_dir
        self._sources = sources
        self._finished = finished
        self._collector = collector
        self._submit = submit
        self._limits = limits
        self._every_ms = every_ms
        self._inputs = inputs
        self._disk = disk
        self._usage = Usage(work_dir, sources, task_limits, every_ms)
        self._wakeup = asyncio.Event()
        self._due_ms = 0
        self._walked_free = Size()
        self._is_short = False
        self._baseline_free: Size | None = None
        """The free space when the disk last had room, less the growth of tasks stopped since."""
        self._has_quotas = False
        self._copy_floor = limits.reserve.plus(limits.reserve, 3)
        self._clear_ms = 0
        self._kernel_counts: dict[str, Size] = {}
        self._refusals: dict[str, str] = {}
        """Why the tasks of a user are refused. Worker threads read it."""
        self.report = DiskUse()
        """The use of the disk in the last round."""
        self._rounds = Counter(
            "trimast_agent_collector_rounds_total",
            "Completed rounds of the cleanup. There is one every few seconds, unless it is stuck.",
            registry=registry,
        )
        self._exceeded = Counter(
            "trimast_agent_disk_quota_exceeded_total",
            "Tasks killed because their sandbox exceeded its disk limit.",
            registry=registry,
        )

    def admit(self, order: StartProcess) -> None:
        """Count the volumes of a launch for its user. This runs in a worker thread.

        Raises:
            Unavailable: The launch must wait, or run on another agent.
        """
        user = self._sources.sandboxes.owner_of_launch(order.key, order.fence)
        for mount in order.options.mounts:
            self._sources.volumes.record_user(mount.volume_id, user)
        if reason := self._refusals.get(user):
            raise Unavailable(reason)

    def find_room(self) -> Size:
        """Return the space that copies from other agents may take. This blocks."""
        free, _capacity = self._disk(self._work_dir)
        return free.minus(self._copy_floor)

    def wake(self) -> None:
        """End the long pause of an idle agent, because tasks are about to start."""
        self._wakeup.set()

    async def recover(self, held: Collection[tuple[TaskKey, int]]) -> None:
        """Find the sandboxes from before a restart.

        Args:
            held: The tasks and executors that the agent still knows.
        """
        old_trash = await self._finished.open()
        await self._sources.sandboxes.recover(held)
        await _wait_briefly(old_trash)
        self._has_quotas = await asyncio.to_thread(can_limit_growth, self._work_dir)
        if not self._has_quotas:
            remedy = "if users share this agent, run it as root, and mount its disk with usrquota"
            log.info("disk_quotas_unavailable", path=str(self._work_dir), remedy=remedy)

    async def run(self, held: Collection[tuple[TaskKey, int]]) -> None:
        """Call `recover`, and then run rounds until cancelled."""
        await self.recover(held)
        save_clock_ms = 0
        while True:
            self._wakeup.clear()
            free, _capacity = await asyncio.to_thread(self._disk, self._work_dir)
            if monotonic_ms() >= self._due_ms or self._has_changed(free):
                await self.run_round()
            else:
                await self._take_released()
                if monotonic_ms() >= self._clear_ms:
                    self._clear_sealed()
            if monotonic_ms() >= save_clock_ms:
                save_clock_ms = monotonic_ms() + CLOCK_SAVED_MS
                await asyncio.to_thread(self._sources.sandboxes.save_clock)
            # This also lets the sandboxes of many short tasks share one visit.
            await asyncio.sleep(POLL_S)
            if not self._sources.state.tasks:
                pause_s = min(ROUND_MS, self._due_ms - monotonic_ms()) / 1000 - POLL_S
                with suppress(TimeoutError):
                    await asyncio.wait_for(self._wakeup.wait(), pause_s)

    async def run_round(self) -> bool:
        """Walk, decide and act. Return whether anything was deleted."""
        await self._measure()
        for _ in range(_DECISIONS_MAX):
            decision = await self._decide()
            # A retry or a dependent job can need results again, so no old statement is enough.
            if not decision.doubtful or not await self._finished.jobs.confirm(decision.doubtful):
                break
        else:
            decision = await self._decide()
        deletions = await self._act(decision)
        has_become_short = decision.is_short and not self._is_short
        self._is_short = decision.is_short
        if not decision.is_short or self._baseline_free is None:
            self._baseline_free = decision.free
            self._usage.trees.set_baselines()
        pause_ms = ROUND_MS
        has_more = deletions and (decision.is_short or len(deletions) == policy.BATCH_MAX)
        if has_become_short or has_more:
            pause_ms = int(POLL_S * 1000)
        elif not decision.is_short:
            pause_ms = max(pause_ms, decision.group_count * MS_PER_GROUP)
        self._due_ms = monotonic_ms() + min(pause_ms, self._every_ms)
        self._rounds.inc()
        return bool(deletions)

    def close(self) -> None:
        self._usage.close()
        self._finished.close()
        self._collector.close()

    def _has_changed(self, free: Size) -> bool:
        """Return whether the free space has changed so much that the last walks are outdated."""
        amounts = zip(free, self._walked_free, self._limits.reserve, strict=True)
        return any(
            abs(amount - walked) > max(walked, reserve) // CHANGE_PARTS
            for amount, walked, reserve in amounts
        )

    def _clear_sealed(self) -> list[asyncio.Task[None]]:
        self._clear_ms = monotonic_ms() + ROUND_MS  # So many sandboxes share one deletion.
        return self._finished.clear_sealed()

    async def _take_released(self) -> list[asyncio.Task[None]]:
        self._collector.take_published()
        return await self._finished.take_released(lambda path: self._usage.trees[path].local_size)

    async def _measure(self) -> None:
        free, _capacity = await asyncio.to_thread(self._disk, self._work_dir)
        is_urgent = self._is_short or self._has_changed(free)
        if is_urgent:
            self._walked_free = free
        work = await self._take_released()
        work += self._clear_sealed()
        work += await self._usage.measure(is_urgent=is_urgent)
        await _wait_briefly(work)
        if self._has_quotas and self._limits.reserve.bytes:
            owners = [cache.owner for cache in self._sources.caches]
            self._kernel_counts = await asyncio.to_thread(
                limit_users, self._work_dir, owners, self._limits.reserve
            )

    async def _decide(self) -> _Decision:
        await self._take_released()  # Otherwise a task that has just exited would be in no group.
        groups = self._usage.list_groups() + self._finished.list_trash()
        parts = (self._usage.trees, self._finished, self._collector)
        is_complete = all(part.is_complete for part in parts)
        return await asyncio.to_thread(self._apply_policy, groups, is_complete=is_complete)

    def _apply_policy(self, groups: list[FileGroup], *, is_complete: bool) -> _Decision:
        """Add sandboxes and packs, and apply the policy. This is slow, and runs in a thread."""
        now_ms = monotonic_ms()
        groups += self._finished.list_groups(now_ms)
        groups += self._collector.list_groups(now_ms)
        if not is_complete:  # After a restart, the largest user is not known yet.
            groups = [_pin(group) for group in groups]
        totals = sum_by_user((group.owner, group.size) for group in groups)
        for user, counted in self._kernel_counts.items():
            unseen = counted.minus(totals.get(user, Size()))
            groups.append(FileGroup("unseen", user, Kind.PINNED, unseen))
            totals[user] = totals.get(user, Size()).plus(unseen)
        # A deletion that has finished since its group was made must not be missing from both.
        free, capacity = self._disk(self._work_dir)
        limits = replace(self._limits, capacity=capacity)
        lost = (self._baseline_free or free).minus(free)
        actions = policy.decide(free, groups, limits, lost)
        is_short = policy.is_short(free, groups, limits)
        jobs = {_find_job(action) for action in actions if isinstance(action, Delete)}
        if is_short or policy.has_surplus(groups, limits):
            jobs.update(self._finished.jobs.list_protected(now_ms, is_urgent=is_short))
        return _Decision(
            free=free,
            actions=actions,
            is_short=is_short,
            doubtful={job for job in jobs if job is not None and not job.is_confirmed(now_ms)},
            totals=totals,
            group_count=len(groups),
            unfetched=sum_by_user(
                (group.owner, group.size) for group in groups if group.is_unfetched
            ),
            copy_floor=policy.find_copy_floor(free, groups, limits),
        )

    async def _act(self, decision: _Decision) -> list[Delete]:
        """Take the actions, and return the deletions that have begun."""
        deletions: list[Delete] = []
        refusals: dict[str, str] = {}
        for action in decision.actions:
            match action:
                case Stop():
                    # The first walk of a shortage also finds writes that are long over.
                    if action.cause is StopCause.OWN_LIMIT or self._is_short:
                        await self._stop(action, decision.free)
                case Refuse():
                    refusals[action.user] = _describe_refusal(action, decision)
                case Delete():
                    deletions.append(action)
        now_ms = monotonic_ms()
        deletions = [item for item in deletions if _is_justified(item, now_ms)]
        for user in refusals.keys() - self._refusals.keys():
            log.warning("disk_share_exceeded", user=user, reason=refusals[user])
        # A user who was refused must not stay so for a cache that no task uses anymore.
        urgent_users = self._refusals.keys() - self._usage.list_running_users()
        self._refusals = refusals
        self._copy_floor = decision.copy_floor
        self.report = self._make_report(decision)
        is_full = any(self._limits.reserve.minus(decision.free))
        if is_full:
            urgent_users.update(decision.totals)
        if is_full and not deletions:
            self._inputs.interrupt_all()
        work = self._usage.shrink(deletions, urgent_users)
        work += await self._finished.delete(deletions)
        work += await self._collector.delete(deletions)
        await _wait_briefly(work)
        if not self._finished.deletions.is_saved:  # The disk may have had no room for the reasons.
            await asyncio.to_thread(self._finished.deletions.save)
        return deletions

    async def _stop(self, action: Stop, free: Size) -> None:
        group = action.group
        assert isinstance(group.key, LaunchId)
        if self._inputs.interrupt(group.key):
            return
        task = self._sources.state.tasks.get(group.key.key)
        if task is not None:  # Otherwise it is an executor.
            is_running = task.fence == group.key.fence and task.phase is Phase.RUNNING
            if not is_running or task.over_disk is not None:
                return
        if action.cause is not StopCause.OWN_LIMIT:
            over = OverDisk(0, 0, _describe_stop(action, free))
            self._baseline_free = (self._baseline_free or free).minus(group.grown)
            log.warning("disk_writer_stopped", **group.key.key._asdict(), free_bytes=free.bytes)
        elif group.used_bytes >= UNMEASURABLE_BYTES + (group.limit_bytes or 0):
            over = OverDisk(0, 0, _UNMEASURABLE)
        else:
            over = OverDisk(group.used_bytes, group.limit_bytes or 0)
        if action.cause is StopCause.OWN_LIMIT:
            self._exceeded.inc()
        self._submit(ev.DiskExceeded(*group.key, over))
        await asyncio.to_thread(self._sources.sandboxes.mark_partial, *group.key)

    def _make_report(self, decision: _Decision) -> DiskUse:
        totals = decision.totals
        users = [
            UserDiskUse(
                user,
                *total,
                is_over_share=user in self._refusals,
                unfetched_bytes=decision.unfetched.get(user, Size()).bytes,
            )
            for user, total in totals.items()
            if any(total)
        ]
        summary = summarize_disk_use(users, self._usage.list_volumes())
        is_shared = len(totals.keys() - {""}) > 1
        return DiskUse(summary.users, summary.volumes, is_shared and not self._has_quotas)


async def _wait_briefly(work: Sequence[asyncio.Task[None]]) -> None:
    if work:
        await asyncio.wait(work, timeout=WORK_WAIT_S)


def _find_job(deletion: Delete) -> Job | None:
    """Return the job whose state a deletion depends on, if any."""
    group = deletion.group
    if deletion.reason is Reason.YIELD or group.kind not in (Kind.STORED, Kind.RESULT):
        return None
    assert isinstance(group.key, FinishedSandbox | Bundle)
    return group.key.job


def _is_justified(deletion: Delete, now_ms: int) -> bool:
    """Return whether to delete. Only a lack of space justifies acting without the leader."""
    job = _find_job(deletion)
    if job is None:
        return True
    group = deletion.group
    assert isinstance(group.key, FinishedSandbox | Bundle)
    if (group.key.is_needed, group.key.is_unfetched) != (group.is_needed, group.is_unfetched):
        return False  # A late response has arrived since the decision.
    return deletion.reason in (Reason.DISK, Reason.DISK_FULL) or job.is_confirmed(now_ms)


def _pin(group: FileGroup) -> FileGroup:
    if group.kind is Kind.RESULT:
        return group._replace(kind=Kind.PINNED)
    return group


def _format_free(free: Size) -> str:
    if free.files == UNLIMITED:
        return format_mib(free.bytes)
    return f"{format_mib(free.bytes)} and {free.files} inodes"


def _describe_stop(stop: Stop, free: Size) -> str:
    group = stop.group
    growth = group.growth.plus(group.shared_growth)
    finding = f"grew fastest, by {format_mib(growth.bytes)} and {growth.files} files per second"
    if stop.cause is StopCause.GROWN_MOST:
        finding = (
            f"had grown most, by {format_mib(group.grown.bytes)} and {group.grown.files} files"
        )
    return (
        f"The agent's disk was nearly full ({_format_free(free)} were free), and this task"
        f" {finding}, including its volumes and its user's cache; write less, or free space on the"
        " agent"
    )


def _describe_refusal(refusal: Refuse, decision: _Decision) -> str:
    holder = f"{refusal.user} has the most" if refusal.user else "its tasks have files"
    reason = (
        f"the agent's disk is nearly full ({_format_free(decision.free)} are free), and {holder}"
        f" there: {format_mib(refusal.total.bytes)} in {refusal.total.files} files; delete a"
        " volume, stop a job, or give large jobs a result store with --results"
    )
    if unfetched := decision.unfetched.get(refusal.user):
        return f"{reason}. {advise_on_results(refusal.user, unfetched.bytes)}"
    return reason

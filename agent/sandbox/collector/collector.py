"""The garbage collector: see "Cleanup" in docs/agents-reference.md for what it deletes first."""

import asyncio
import os
from collections import Counter as Tally
from collections.abc import Awaitable, Callable, Collection, Coroutine, Iterable, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from itertools import islice
from pathlib import Path
from typing import Final, NamedTuple, TypeVar

import structlog
from prometheus_client import CollectorRegistry, Counter, Gauge

from trimast.agent.sandbox import contents
from trimast.agent.sandbox.collector import backlog
from trimast.agent.sandbox.collector.backlog import Deletion, DeletionBacklog
from trimast.agent.sandbox.collector.capacity import NOBODY, AccountSum, Reading, UsualCapacity
from trimast.agent.sandbox.collector.deletions import DeletionRecord
from trimast.agent.sandbox.collector.measurements import Measurements, identify_tree
from trimast.agent.sandbox.collector.policy import (
    BATCH_MAX,
    FinishedSandboxes,
    Group,
    Limits,
    Reason,
    Victims,
)
from trimast.agent.sandbox.collector.readings import DiskReadings
from trimast.agent.sandbox.collector.shared_blocks import SharedBlocks
from trimast.agent.sandbox.collector.trash import empty_trash, move_to_trash
from trimast.agent.sandbox.collector.uncertainty import Uncertainty
from trimast.agent.sandbox.collector.walks import Lane, Level, choose_lane
from trimast.agent.sandbox.contents import Note, Size
from trimast.agent.sandbox.footprints import NO_GRID, Grid
from trimast.agent.sandbox.sandboxes import Sandboxes, SandboxRecord
from trimast.model.ids import JobName, TaskKey
from trimast.model.jobs.info import JOBS
from trimast.process.clock import monotonic_ms
from trimast.process.fatal import start_critical_task

log = structlog.get_logger()

CLOCK_SAVED_S: Final = 60
INTERVAL_S: Final = 1.0
ASK_AGAIN_MS: Final = 2_000
"""How long the leader's statement about a job is used."""
INPUTS_WAITING_MAX: Final = 32
"""Starts slow down while more copies of input than this wait to be deleted."""
SPARED_ROUNDS: Final = 5
"""The rounds before a warning about other programs. A task that has just exited looks like one."""
UNLIMITED: Final = 2**62
_FOR_SPACE: Final = (Reason.DISK, Reason.DISK_FULL)

T = TypeVar("T")
FindRunning = Callable[[Sequence[tuple[JobName, int]]], Awaitable[Sequence[bool] | None]]
"""Asks the leader if the jobs with these names and fences are unfinished; None if it is away."""
Reclaim = Callable[[int, bool], Coroutine[None, None, bool]]
"""Frees about this many bytes, with True also of what is in use. Returns whether it freed any."""


class _Eviction(NamedTuple):
    """A call of `Reclaim`, and the most that it can free."""

    task: asyncio.Task[bool]
    size: Size


def read_disk(root: Path) -> tuple[Size, Size]:
    """Return the free and the total room on the disk of a directory."""
    try:
        disk = os.statvfs(root)
    except OSError as error:
        log.warning("disk_not_measured", path=str(root), error=str(error))
        return Size(UNLIMITED, UNLIMITED), Size()
    # A file system without a fixed number of inodes reports a total of 0.
    if disk.f_files:
        free_files = disk.f_favail
    else:
        free_files = UNLIMITED
    free = Size(disk.f_bavail * disk.f_frsize, free_files)
    return free, Size(disk.f_blocks * disk.f_frsize, disk.f_files)


class Collector:
    """Deletes input, scratch and results of the sandboxes that were released.

    A sandbox is released when the masters know that its task has terminated, and so only after
    its results were uploaded.

    Args:
        is_full: Returns whether the agent has stopped accepting tasks for lack of space.
        shrink_cache: Deletes about this many bytes from the fetcher's cache; False if it is empty.
        reclaim_user_caches: Shrinks the caches of users, if the agent keeps any.
        review_shares: See `DiskGuard.review_if_changed`.
        list_unfinished, sum_accounts: See these methods of `DiskGuard`.
    """

    def __init__(
        self,
        sandboxes: Sandboxes,
        limits: Limits,
        find_running: FindRunning,
        registry: CollectorRegistry,
        *,
        is_full: Callable[[], bool] = lambda: False,
        shrink_cache: Callable[[int], bool] = lambda _bytes: False,
        reclaim_user_caches: Reclaim | None = None,
        review_shares: Callable[[bool], Awaitable[bool]] = lambda _: asyncio.sleep(0, True),
        list_unfinished: Callable[[Size], Mapping[str, Size]] = lambda _used: {},
        sum_accounts: Callable[[], AccountSum | None] = lambda: None,
        disk: Callable[[Path], tuple[Size, Size]] = read_disk,
        grid: Grid = NO_GRID,
        now_ms: Callable[[], int] = monotonic_ms,
    ) -> None:
        self._sandboxes = sandboxes
        self._find_running = find_running
        self._is_full = is_full
        self._shrink_cache = shrink_cache
        self._reclaim_user_caches = reclaim_user_caches
        self._disk = partial(disk, sandboxes.root)
        self._list_unfinished = list_unfinished
        self._sum_accounts = sum_accounts
        self._now_ms = now_ms
        self.shared: Final = SharedBlocks(grid)
        self._capacity = UsualCapacity(sandboxes.root / ".capacity.json", self.shared)
        self.ledger: Final = self._capacity.ledger
        self._finished = FinishedSandboxes(limits, self._measure_shared)
        self._measurements = Measurements(
            sandboxes,
            self._finished,
            self.shared,
            self._capacity,
            grid=grid,
            now_ms=now_ms,
            measure_missing=self._measure_missing,
        )
        self._backlog = DeletionBacklog(sandboxes.slowed_owners)
        self._readings = DiskReadings(
            sandboxes,
            self._finished,
            self.shared,
            self._capacity,
            measurements=self._measurements,
            backlog=self._backlog,
            is_full=is_full,
            review_shares=review_shares,
            list_unfinished=list_unfinished,
            sum_accounts=sum_accounts,
            disk=self._disk,
            now_ms=now_ms,
        )
        self._eviction: _Eviction | None = None
        self._has_old_trash = False
        self._awaited_users: Collection[str] = ()
        self._spared_rounds = 0
        self._due_s = 0.0
        self._pool = ThreadPoolExecutor(1, thread_name_prefix="collector")
        self.deletions: Final = DeletionRecord(sandboxes.root / ".deletions.json")
        self._deleted = Counter(
            "trimast_agent_sandboxes_deleted_total",
            "Deleted sandboxes, by reason. With disk_full, an unfinished job has lost results.",
            ["reason"],
            registry=registry,
        )
        for reason in Reason:
            self._deleted.labels(reason)
        self._rounds = Counter(
            "trimast_agent_collector_rounds_total",
            "Completed rounds of the cleanup. There is about one per second, unless it is stuck.",
            registry=registry,
        )
        Gauge(
            "trimast_agent_sandboxes_kept",
            "Sandboxes of terminated tasks. Those of unfinished jobs may exceed sandboxes_max.",
            registry=registry,
        ).set_function(lambda: len(self._finished.group_of))
        Gauge(
            "trimast_agent_collector_behind",
            "1 while tasks start more slowly, because the disk cannot delete sandboxes as fast.",
            registry=registry,
        ).set_function(lambda: not sandboxes.may_start.is_set())

    async def recover(self, held: Collection[tuple[TaskKey, int]]) -> None:
        """Load the records and find the sandboxes from before a restart.

        Args:
            held: The tasks and executors that the agent still knows after a restart.
        """
        await self._run(self.deletions.load)
        await self._run(self._capacity.load)
        await self._run(partial(self.ledger.remove_missing, os.path.lexists))
        await self._sandboxes.recover(held)

    async def keep_collecting(self, held: Collection[tuple[TaskKey, int]]) -> None:
        """Call `recover`, and then collect until cancelled."""
        await self.recover(held)
        await self._empty_old_trash()
        loop = asyncio.get_running_loop()
        save_at_s = loop.time()
        while True:
            if loop.time() >= save_at_s:
                save_at_s = loop.time() + CLOCK_SAVED_S
                await self._run(self._sandboxes.save_clock)
            if loop.time() < self._due_s:
                with suppress(TimeoutError):
                    async with asyncio.timeout_at(self._due_s):
                        await self._sandboxes.has_work.wait()
                self._throttle(await self.take_released())
            else:
                self._due_s = loop.time() + INTERVAL_S
                if await self.collect():
                    self._due_s = 0.0
                self._rounds.inc()

    @property
    def foreign_growth(self) -> Size:
        """What other programs have added since the disk last had room."""
        return self._capacity.loss

    def find_shortage(self, free: Size) -> Size:
        """Return how much the disk lacks of its headroom with this much free room."""
        return self._finished.find_shortage(free)

    def list_sizes(self) -> dict[str, Size]:
        """Return the size of each user's released sandboxes, as far as they were measured."""
        return self._finished.list_sizes()

    def measure_again(self, sandbox: Path) -> None:
        """Update the size of a released sandbox that has changed."""
        if record := self._sandboxes.find_record(sandbox):
            self._measurements.schedule([record])

    def wake(self) -> None:
        """Collect at once, because the disk has become full."""
        self._due_s = 0.0
        self._sandboxes.has_work.set()

    def close(self) -> None:
        self._sandboxes.may_start.set()
        self._backlog.close()
        self._measurements.close()
        if self._eviction is not None:
            self._eviction.task.cancel()
        self._pool.shutdown(wait=False, cancel_futures=True)

    async def take_released(self) -> set[str]:
        """Take over the newly released sandboxes, and delete the input of jobs from them.

        Returns:
            The users to slow down, because too much input was waiting to be deleted.
        """
        released = self._sandboxes.take_released()
        copies: list[SandboxRecord] = []
        for number, sandbox in enumerate(released, 1):
            self._finished.add(sandbox)
            # Frameworks expect to find fetched files, so theirs stay while there is room.
            if sandbox.has_input and sandbox.key.framework_id == JOBS:
                self._measurements.invalidate(sandbox)
                copies.append(sandbox)
            else:
                self._measurements.schedule([sandbox])
            if number % BATCH_MAX == 0:
                await asyncio.sleep(0)
        backlog_owners = _find_backlog_owners(copies, tolerated=INPUTS_WAITING_MAX)
        if backlog_owners:
            self._throttle(backlog_owners)
        stored = [sandbox for sandbox in released if sandbox.is_stored and not sandbox.is_recovered]
        if stored:
            await self._run(partial(_mark_stored, stored))
        await self._delete_parts(dict.fromkeys(copies, Size()))
        return backlog_owners

    async def collect(self) -> bool:
        """Delete one batch of whatever exceeds a limit, and return whether to go on at once."""
        backlog_owners = await self.take_released()
        finished = self._finished
        victims = Victims()
        is_short = await self._is_short_of_space() or self._is_full()
        if is_short:
            counts = finished.unmeasured.counts
            backlog_owners |= {owner for owner, count in counts.items() if count > BATCH_MAX}
            await self._readings.review_accounts()
            if await self._prune():
                return True
            victims = await self._choose_for_shortage()
        else:
            await self._end_shortage()
        if not victims and finished.has_expired(self._now_ms()):
            victims = await self._choose(lambda: finished.choose_expired(self._now_ms()))
        if not victims and len(finished.group_of) > finished.limits.kept_max:
            victims = await self._choose(lambda: finished.choose_surplus(self._now_ms()))
        before = len(self._sandboxes.released)
        has_more = len(victims) == BATCH_MAX
        if is_short and victims:
            has_more |= not await self._make_room(victims)
        else:
            # An audit confirms the last reading, which a deletion would put in doubt.
            await self._measurements.continue_audit(is_full=self._is_full())
            await self.delete(victims)
        if len(victims) == BATCH_MAX:
            # A backlog that shrinks, as after a large job, is no reason to delay other work.
            added = self._sandboxes.released[before:]
            backlog_owners |= _find_backlog_owners(added, tolerated=len(victims))
        self._throttle(backlog_owners)
        if not self._capacity.is_saved:
            await self._run(partial(self._capacity.save, self._capacity.take_snapshot()))
        return has_more

    async def delete(self, victims: Mapping[SandboxRecord, Reason]) -> Size:
        """Delete sandboxes. Readers cannot find them from before their first file is deleted.

        Returns:
            The part of their size that other files keep in use.
        """
        if not victims:
            return Size()
        lanes = _group_by_lane(victims, self._choose_lane)
        sizes = {sandbox: sandbox.size for sandbox in victims}
        excess_before = self.shared.measure_excess()
        running = Tally[tuple[str, JobName]]()
        for sandbox, reason in victims.items():
            owner, job, _ = self._finished.group_of[sandbox].key
            if job:
                self.deletions.add(job, sandbox.fence, reason)
            if reason is Reason.DISK_FULL:
                running[owner, job] += 1
            self._measurements.remove(sandbox, is_audited=reason in _FOR_SPACE)
            self._sandboxes.forget(sandbox)
        unfreed = excess_before.minus(self.shared.measure_excess())
        for (owner, job), count in running.items():
            remedy = "free some space, or give the job a result store with --results"
            log.error("running_job_lost_results", job=job, owner=owner, count=count, remedy=remedy)
        for reason, count in Tally(victims.values()).items():
            self._deleted.labels(reason).inc(count)
            log.info("sandboxes_deleted", count=count, reason=str(reason))
        has_saved_reasons = await self._run(self.deletions.save)
        removals: list[Deletion] = []
        for lane, owned in lanes.items():
            prefix = await self._run(partial(move_to_trash, self._sandboxes, owned))
            size = contents.sum_sizes(sizes[sandbox] for sandbox in owned)
            empty = partial(empty_trash, self._sandboxes.root, prefix)
            removals.append(Deletion(lane, size, empty))
        await self._backlog.run(removals)
        if not has_saved_reasons:  # The disk may have had no room for them.
            await self._run(self.deletions.save)
        return unfreed

    async def _empty_old_trash(self) -> None:
        def finish() -> None:
            self._has_old_trash = False

        self._has_old_trash = True
        empty = partial(empty_trash, self._sandboxes.root)
        await self._backlog.run([Deletion(Lane(NOBODY, Level.LARGE), Size(), empty, finish)])

    def _choose_lane(self, sandbox: SandboxRecord) -> Lane:
        if sandbox in self._finished.unmeasured or sandbox in self._measurements.unmeasurable:
            return Lane(sandbox.owner, Level.LARGE)
        return choose_lane(sandbox)

    async def _delete_parts(self, sizes: Mapping[SandboxRecord, Size]) -> None:
        """Delete the input of each sandbox, or else its scratch, and then have it measured."""
        deletions: list[Deletion] = []
        for lane, owned in _group_by_lane(sizes, self._choose_lane).items():
            size = contents.sum_sizes(sizes[sandbox] for sandbox in owned)
            measure = partial(self._measurements.schedule, owned)
            delete = partial(_delete_input_or_scratch, owned)
            deletions.append(Deletion(lane, size, delete, measure))
        await self._backlog.run(deletions)

    async def _end_shortage(self) -> None:
        self._finished.end_shortage()
        self._awaited_users = ()
        self._spared_rounds = 0
        if self._eviction is not None and self._eviction.task.done():
            self._eviction = None
        if self._measurements.has_backlog:
            self._finished.shortage.forget_room()
        else:
            await self._readings.record_room()

    async def _choose_for_shortage(self) -> Victims:
        """Return the victims that remain after an audit and after shrinking the caches."""
        victims = await self._choose(self._choose_for_disk)
        if victims and self._may_blame_wrong_user():
            await self._measurements.audit_all()
            victims = await self._choose(self._choose_for_disk)
        if await self._shrink_caches(spares_results=bool(victims)) and victims:
            await self._readings.review_accounts()
            victims = await self._choose(self._choose_for_disk)
        return victims

    async def _make_room(self, victims: Victims) -> bool:
        """Delete sandboxes. Return False if most of their blocks remain in use by other files."""
        await self._measurements.audit(victims)
        results = _sum_results(victims)
        counted_bytes = sum(sandbox.size.bytes for sandbox in victims)
        unfreed = await self.delete(victims)
        self._capacity.accept_loss(results.minus(unfreed))
        if self._find_uncertainty({}) is None:
            self._readings.record_freed(victims)
        else:
            self._readings.record_partly_freed()
        return 2 * unfreed.bytes <= counted_bytes

    async def _shrink_caches(self, *, spares_results: bool) -> bool:
        """Free caches if that spares results or the disk is full. Return False if none shrink."""
        is_full = self._is_full()
        if not is_full and not spares_results:
            return False
        free, _ = self._disk()
        wanted = self._finished.find_shortage(free)
        if is_full:
            wanted = wanted.plus(self._finished.limits.resume_room)
        wanted_bytes = max(wanted.bytes, wanted.files * contents.FILE_BYTES_MIN)
        has_freed = self._shrink_cache(wanted_bytes)
        if has_freed:
            wanted_bytes -= self._disk()[0].bytes - free.bytes
        if wanted_bytes > 0:
            has_freed |= await self._evict(wanted_bytes, is_full=is_full)
        return has_freed

    async def _evict(self, wanted_bytes: int, *, is_full: bool) -> bool:
        """Shrink the caches of users. Return whether that has freed space, or still may."""
        if self._reclaim_user_caches is None:
            return False
        if self._eviction is None:
            held = self._sum_accounts()
            size_max = self._disk()[1] if held is None else held.cached
            task = start_critical_task(self._reclaim_user_caches(wanted_bytes, is_full))
            self._eviction = _Eviction(task, size_max)
            await asyncio.wait([task], timeout=backlog.WAIT_MAX_S)
        task = self._eviction.task
        if not task.done():
            return True
        self._eviction = None
        return task.result()

    def _choose_for_disk(self) -> Victims:
        # They count as over any limit, and their results cannot be listed.
        if unmeasurable := self._measurements.unmeasurable:
            return dict.fromkeys(islice(unmeasurable, BATCH_MAX), Reason.DISK)
        free, total = self._disk()
        reading = self._readings.take(free, total)
        unfinished = self._list_unfinished(total.plus(free, -1))
        if uncertainty := self._find_uncertainty(unfinished):
            victims = self._choose_in_doubt(uncertainty, free, reading, unfinished)
        else:
            self._readings.record_shortage(free, reading)
            foreign = self._capacity.estimate_highest_loss()
            is_full = self._is_full()
            victims = self._finished.choose_for_disk(free, unfinished, foreign, is_full=is_full)
            self._report_spared(free, Size() if victims else foreign)
        if reading is not None and reading.accounts.is_contested:
            return {}  # Within seconds, the guard ends the doubt about who is the largest.
        return victims

    def _report_spared(self, free: Size, foreign: Size) -> None:
        """Warn once if the agent stays full only because it blames other programs."""
        limits = self._finished.limits
        lacking = limits.reserve.minus(free)
        if self._is_full() and not any(lacking):
            lacking = limits.resume_room.minus(free)
        is_foreign = any(lacking) and not any(lacking.minus(foreign))
        self._spared_rounds = self._spared_rounds + 1 if is_foreign else 0
        if self._spared_rounds == SPARED_ROUNDS and self._finished.group_of:
            log.warning(
                "cleanup_spares_results",
                foreign_bytes=foreign.bytes,
                remedy="free the space that other programs have taken; if none has, a task has"
                " misled the measurement: see TrimastAgentDiskFull in the runbook",
            )

    def _find_uncertainty(self, unfinished: Mapping[str, Size]) -> Uncertainty | None:
        """Return the bounds for unfinished walks and deletions, or None if there are none."""
        deleting = self._backlog.list_sizes()
        if self._has_old_trash:  # It may hold all that no user holds.
            free, total = self._disk()
            of_users = contents.sum_sizes(unfinished[user] for user in unfinished.keys() - {NOBODY})
            deleting = {NOBODY: total.minus(free).minus(of_users.plus(self._finished.size))}
        overstated = dict.fromkeys(deleting, Size()) | self._measurements.list_overstated()
        if not self._readings.has_all_accounts:
            overstated = dict.fromkeys([NOBODY, *unfinished], Size()) | overstated
        evicting = Size()
        if self._eviction is not None and not self._eviction.task.done():
            evicting = self._eviction.size
        if not overstated and not any(evicting):
            return None
        return Uncertainty(
            overstated,
            unexplained=unfinished.get(NOBODY, Size()).at_least(self._readings.hidden_max),
            deleting=contents.sum_sizes(deleting.values()),
            evicting=evicting,
        )

    def _choose_in_doubt(
        self,
        uncertainty: Uncertainty,
        free: Size,
        reading: Reading | None,
        unfinished: Mapping[str, Size],
    ) -> Victims:
        """Return the victims that no unfinished walk or deletion can spare."""
        finished = self._finished
        missing = Size() if reading is None else self._capacity.preview_loss(reading)
        lowest = uncertainty.subtract_overstated(unfinished)
        free_max = free.plus(uncertainty.total)
        if self._readings.has_all_accounts:
            self._readings.record_growth(free, reading, in_doubt=uncertainty.overstated)
        if any(finished.find_shortage(free_max)):
            foreign = missing.minus(uncertainty.unaccounted)
            is_full = self._is_full() and any(finished.limits.reserve.minus(free_max))
            if victims := finished.choose_for_disk(free_max, lowest, foreign, is_full=is_full):
                return victims
        # Waiting may reveal scratch or stored results, and so is better while there is time.
        if not finished.is_pressing(free) and not self._is_full():
            return {}
        expected = free.plus(uncertainty.deleting).plus(uncertainty.evicting)
        totals = contents.sum_by_user([*unfinished.items(), *self.list_sizes().items()])
        contested = uncertainty.measure_contested(totals, finished.find_shortage(expected))
        foreign = missing.minus(uncertainty.deleting)
        victims = finished.choose_of_largest(expected, lowest, foreign.plus(contested))
        if not victims:
            self._report_wait(sorted(uncertainty.overstated.keys() - {NOBODY}))
        return victims

    def _report_wait(self, users: Collection[str]) -> None:
        if self._is_full() and users != self._awaited_users:
            self._awaited_users = users
            remedy = "wait until their files are measured or deleted, or raise --gc-disk-headroom"
            log.warning("cleanup_waits_for_large_trees", users=users, remedy=remedy)

    async def _is_short_of_space(self) -> bool:
        """Compare the free space with the limits. If it may be low, measure without pauses."""
        limits = self._finished.limits
        amounts = zip(*self._disk(), limits.resume_room, strict=True)
        may_be_low = any(free < max(limits.headroom * total, room) for free, total, room in amounts)
        await self._measurements.advance(is_urgent=may_be_low)
        return may_be_low and any(self._finished.find_shortage(self._disk()[0]))

    def _may_blame_wrong_user(self) -> bool:
        """Return whether stale sandbox sizes could select the wrong user's results."""
        shortage = self._finished.find_shortage(self._disk()[0])
        return self._measurements.audits.is_urgent(shortage) and len(self.list_sizes()) > 1

    def _measure_missing(self) -> Size:
        free, _ = self._disk()
        accounts = self._sum_accounts()
        if accounts is None:
            return Size()
        return self._capacity.size.minus(self._capacity.measure_current(free, accounts))

    def _measure_shared(self, sandbox: SandboxRecord) -> Size:
        return self.shared.measure_shared(identify_tree(sandbox))

    async def _prune(self) -> bool:
        """Delete as much input, or else scratch, as is needed. Return False if there is none."""
        free, _ = self._disk()
        deleting = contents.sum_sizes(self._backlog.list_sizes().values())
        sizes = self._measurements.take_prunable(self._finished.find_shortage(free.plus(deleting)))
        if not sizes:
            return False
        kind = "input" if any(sandbox.has_input for sandbox in sizes) else "scratch"
        await self._delete_parts(sizes)
        log.info("sandboxes_pruned", count=len(sizes), of=kind)
        return True

    async def _choose(self, choose: Callable[[], Victims]) -> Victims:
        """Choose victims, and make sure that no retry or dependent job needs them again."""
        finished = self._finished
        oldest_valid_ms = self._now_ms() - ASK_AGAIN_MS
        await self._ask_leader([group for group in finished.groups.values() if group.is_running])
        while True:
            victims = choose()
            groups = {finished.group_of[sandbox] for sandbox in victims}
            if not await self._ask_leader(group for group in groups if not group.is_running):
                break
        # Without a leader, only a lack of space justifies acting on an old statement.
        unconfirmed = {
            group for group in groups if group.key.job and group.asked_ms <= oldest_valid_ms
        }
        return {
            sandbox: reason
            for sandbox, reason in victims.items()
            if reason in _FOR_SPACE or finished.group_of[sandbox] not in unconfirmed
        }

    async def _ask_leader(self, groups: Iterable[Group]) -> bool:
        """Update which jobs are running, and return whether that has changed.

        Without a leader, the last statement holds, and a job without one counts as running.
        """
        now_ms = self._now_ms()
        has_changed = False
        stale = [g for g in groups if g.key.job and now_ms - g.asked_ms >= ASK_AGAIN_MS]
        for begin in range(0, len(stale), BATCH_MAX):
            batch = stale[begin : begin + BATCH_MAX]
            states = await self._find_running([(group.key.job, group.fence) for group in batch])
            if states is None:
                break
            for group, is_running in zip(batch, states, strict=True):
                has_changed |= group.is_running != is_running
                group.is_running = is_running
                group.asked_ms = now_ms
                if is_running:
                    group.seen_running_ms = now_ms
        return has_changed

    def _throttle(self, owners: Collection[str]) -> None:
        """Slow down the starts of these users, and of no others."""
        self._sandboxes.backlog_owners = frozenset(owners)
        may_start = self._sandboxes.may_start
        if owners:
            may_start.clear()
        else:
            may_start.set()

    async def _run(self, work: Callable[[], T]) -> T:
        return await asyncio.get_running_loop().run_in_executor(self._pool, work)


def _find_backlog_owners(waiting: Sequence[SandboxRecord], *, tolerated: int) -> set[str]:
    """If too many sandboxes wait, return the users who own at least an equal share of them."""
    if len(waiting) <= tolerated:
        return set()
    counts = Tally(sandbox.owner for sandbox in waiting)
    equal_share = len(waiting) / len(counts)
    return {owner for owner, count in counts.items() if count >= equal_share}


def _sum_results(victims: Victims) -> Size:
    """Return the size of the sandboxes that are deleted only to make room for new data."""
    return contents.sum_sizes(
        sandbox.size
        for sandbox, reason in victims.items()
        if reason in _FOR_SPACE and not sandbox.is_stored and not sandbox.has_partial_files
    )


def _group_by_lane(
    sandboxes: Iterable[SandboxRecord], choose: Callable[[SandboxRecord], Lane]
) -> dict[Lane, list[SandboxRecord]]:
    groups: dict[Lane, list[SandboxRecord]] = {}
    for sandbox in sandboxes:
        groups.setdefault(choose(sandbox), []).append(sandbox)
    return groups


def _delete_input_or_scratch(sandboxes: Iterable[SandboxRecord]) -> None:
    for sandbox in sandboxes:
        delete = contents.delete_input if sandbox.has_input else contents.delete_scratch
        sandbox.has_input = False
        try:
            delete(sandbox.path)
        except OSError as error:
            log.warning("sandbox_not_collected", path=str(sandbox.path), error=error.strerror)


def _mark_stored(stored: Iterable[SandboxRecord]) -> None:
    for sandbox in stored:
        with suppress(OSError):  # After a restart, its results are then merely kept for longer.
            contents.write_note(sandbox.path, Note.STORED, b"")

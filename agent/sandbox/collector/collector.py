"""The garbage collector: see "Cleanup" in docs/agents-reference.md for what it deletes first."""

import asyncio
import heapq
import os
from collections import Counter as Tally
from collections.abc import (
    AsyncIterator,
    Awaitable,
    Callable,
    Collection,
    Iterable,
    Mapping,
    Sequence,
)
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from functools import partial
from itertools import chain, islice
from pathlib import Path
from typing import Final, NamedTuple, TypeVar

import structlog
from prometheus_client import CollectorRegistry, Counter, Gauge

from trimast.agent.sandbox import contents
from trimast.agent.sandbox.collector.audits import AuditSchedule
from trimast.agent.sandbox.collector.backlog import DeletionBacklog
from trimast.agent.sandbox.collector.capacity import AccountSum, Reading, UsualCapacity
from trimast.agent.sandbox.collector.deletions import DeletionRecord
from trimast.agent.sandbox.collector.growth import SandboxUse
from trimast.agent.sandbox.collector.policy import (
    BATCH_MAX,
    FinishedSandboxes,
    Group,
    Limits,
    Reason,
    Victims,
)
from trimast.agent.sandbox.collector.shared_blocks import SharedBlocks
from trimast.agent.sandbox.collector.trash import empty_trash, move_to_trash
from trimast.agent.sandbox.contents import Note, Size
from trimast.agent.sandbox.footprints import NO_FOOTPRINT, NO_GRID, Footprint, Grid, Sampler, TreeId
from trimast.agent.sandbox.sandboxes import Sandboxes, SandboxRecord
from trimast.model.ids import JobName, TaskKey
from trimast.model.jobs.info import JOBS
from trimast.process.clock import monotonic_ms
from trimast.process.tree_walk import TreeTooLarge

log = structlog.get_logger()

CLOCK_SAVED_S: Final = 60
INTERVAL_S: Final = 1.0
ASK_AGAIN_MS: Final = 2_000
"""How long the leader's statement about a job is used."""
INPUTS_WAITING_MAX: Final = 32
"""Starts slow down while more copies of input than this wait to be deleted."""
MEASURED_AHEAD_MAX: Final = 20
"""The sandboxes that are measured in each interval while the disk has room."""
AUDITED_WHILE_FULL: Final = 200
"""The sandboxes that are measured again in each interval while the agent is full."""
UNLIMITED: Final = 2**62
_FOR_SPACE: Final = (Reason.DISK, Reason.DISK_FULL)

T = TypeVar("T")
FindRunning = Callable[[Sequence[tuple[JobName, int]]], Awaitable[Sequence[bool] | None]]
"""Asks the leader if the jobs with these names and fences are unfinished; None if it is away."""
Reclaim = Callable[[int, bool], Awaitable[bool]]
"""Frees about this many bytes, with True also of what is in use. Returns whether it freed any."""


class _Measurement(NamedTuple):
    total: Size
    prunable: Size
    footprint: Footprint


_Results = dict[SandboxRecord, _Measurement | OSError]


class _AuditBatch(NamedTuple):
    sizes_before: dict[SandboxRecord, Size]
    results: Future[_Results]
    began_ms: int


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
        self._review_shares = review_shares
        self._list_unfinished = list_unfinished
        self._sum_accounts = sum_accounts
        self._now_ms = now_ms
        self._grid = grid
        self.shared: Final = SharedBlocks(grid)
        self._capacity = UsualCapacity(sandboxes.root / ".capacity.json", self.shared)
        self._finished = FinishedSandboxes(limits, self._measure_shared)
        self._audits = AuditSchedule(self._finished.group_of)
        self._audit: _AuditBatch | None = None
        self._audit_pool = ThreadPoolExecutor(1, thread_name_prefix="audit")
        self._unmeasured: dict[SandboxRecord, None] = {}
        self._unmeasurable: set[SandboxRecord] = set()
        self._prunable: dict[SandboxRecord, Size] = {}
        """The sandboxes with input or scratch, and the size of that."""
        self._due_s = 0.0
        self._pool = ThreadPoolExecutor(1, thread_name_prefix="collector")
        self._backlog = DeletionBacklog(sandboxes.slowed_owners)
        self.deletions: Final = DeletionRecord(sandboxes.root / ".deletions.json")
        self._deleted = Counter(
            "trimast_agent_sandboxes_deleted_total",
            "Deleted sandboxes, by reason. With disk_full, an unfinished job has lost results.",
            ["reason"],
            registry=registry,
        )
        for reason in Reason:
            self._deleted.labels(reason)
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
        await self._sandboxes.recover(held)

    async def keep_collecting(self, held: Collection[tuple[TaskKey, int]]) -> None:
        """Call `recover`, and then collect until cancelled."""
        await self.recover(held)
        await self._backlog.run({"": partial(empty_trash, self._sandboxes.root)})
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

    @property
    def foreign_growth(self) -> Size:
        """What other programs have added since the disk last had room."""
        return self._capacity.loss

    def list_sizes(self) -> dict[str, Size]:
        """Return the size of each user's released sandboxes, as far as they were measured."""
        return self._finished.list_sizes()

    def measure_again(self, sandbox: Path) -> None:
        """Update the size of a released sandbox that has changed."""
        record = self._sandboxes.find_record(sandbox)
        if record is not None and record in self._finished.group_of:
            self._unmeasured[record] = None

    def wake(self) -> None:
        """Collect at once, because the disk has become full."""
        self._due_s = 0.0
        self._sandboxes.has_work.set()

    def close(self) -> None:
        self._sandboxes.may_start.set()
        self._backlog.close()
        self._audit_pool.shutdown(wait=False, cancel_futures=True)
        self._pool.shutdown(wait=False, cancel_futures=True)

    async def take_released(self) -> set[str]:
        """Take over the newly released sandboxes, and delete the input of jobs from them.

        Returns:
            The users to slow down, because too much input was waiting to be deleted.
        """
        released = self._sandboxes.take_released()
        for number, sandbox in enumerate(released, 1):
            self._finished.add(sandbox)
            self._unmeasured[sandbox] = None
            if number % BATCH_MAX == 0:
                await asyncio.sleep(0)
        # Frameworks expect to find fetched files afterwards, so theirs stay while there is room.
        copies = [
            sandbox
            for sandbox in released
            if sandbox.has_input and sandbox.key.framework_id == JOBS
        ]
        backlog_owners = _find_backlog_owners(copies, tolerated=INPUTS_WAITING_MAX)
        if backlog_owners:
            self._throttle(backlog_owners)
        stored = [sandbox for sandbox in released if sandbox.is_stored and not sandbox.is_recovered]
        if stored:
            await self._run(partial(_mark_stored, stored))
        by_owner = _group_by_owner(copies)
        await self._backlog.run(
            {owner: partial(_delete_input, owned) for owner, owned in by_owner.items()}
        )
        return backlog_owners

    async def collect(self) -> bool:
        """Delete one batch of whatever exceeds a limit, and return whether to go on at once."""
        backlog_owners = await self.take_released()
        finished = self._finished
        victims = Victims()
        is_short = await self._is_short_of_space() or self._is_full()
        if not is_short:
            finished.end_shortage()
            if self._unmeasured:
                finished.shortage.forget_room()
            else:
                await self._record_room()
        elif await self._review_accounts():
            if await self._prune():
                return True
            victims = await self._choose_for_shortage()
        if not victims and finished.has_expired(self._now_ms()):
            victims = await self._choose(lambda: finished.choose_expired(self._now_ms()))
        if not victims and len(finished.group_of) > finished.limits.kept_max:
            victims = await self._choose(lambda: finished.choose_surplus(self._now_ms()))
        before = len(self._sandboxes.released)
        has_more = len(victims) == BATCH_MAX
        if is_short and victims:
            has_more |= not await self._make_room(victims)
        else:
            await self.delete(victims)
            await self._continue_audit()
        if len(victims) == BATCH_MAX:
            # A backlog that shrinks, as after a large job, is no reason to delay other work.
            added = self._sandboxes.released[before:]
            backlog_owners |= _find_backlog_owners(added, tolerated=len(victims))
        self._throttle(backlog_owners)
        if not self._capacity.is_saved:
            await self._run(self._capacity.save)
        return has_more

    async def delete(self, victims: Mapping[SandboxRecord, Reason]) -> None:
        """Delete sandboxes. Readers cannot find them from before their first file is deleted."""
        if not victims:
            return
        running = Tally[tuple[str, JobName]]()
        for sandbox, reason in victims.items():
            owner, job, _ = self._finished.group_of[sandbox].key
            if job:
                self.deletions.add(job, sandbox.fence, reason)
            if reason is Reason.DISK_FULL:
                running[owner, job] += 1
            self.shared.put(self._identify(sandbox), NO_FOOTPRINT)
            self._finished.remove(sandbox)
            self._unmeasured.pop(sandbox, None)
            self._unmeasurable.discard(sandbox)
            self._prunable.pop(sandbox, None)
            self._sandboxes.forget(sandbox)
        for (owner, job), count in running.items():
            remedy = "free some space, or give the job a result store with --results"
            log.error("running_job_lost_results", job=job, owner=owner, count=count, remedy=remedy)
        for reason, count in Tally(victims.values()).items():
            self._deleted.labels(reason).inc(count)
            log.info("sandboxes_deleted", count=count, reason=str(reason))
        removals: dict[str, Callable[[], None]] = {}
        for owner, owned in _group_by_owner(victims).items():
            prefix = await self._run(partial(move_to_trash, self._sandboxes, owned))
            removals[owner] = partial(empty_trash, self._sandboxes.root, prefix)
        await self._backlog.run(removals)
        await self._run(self.deletions.save)

    async def _choose_for_shortage(self) -> Victims:
        """Return the victims that remain after an audit and after shrinking the caches."""
        victims = await self._choose(self._choose_for_disk)
        if victims and self._may_blame_wrong_user():
            await self._audit_all()
            victims = await self._choose(self._choose_for_disk)
        if await self._shrink_caches(spares_results=bool(victims)) and victims:
            await self._review_accounts()
            victims = await self._choose(self._choose_for_disk)
        return victims

    async def _make_room(self, victims: Victims) -> bool:
        """Delete sandboxes. Return False if most of their blocks remain in use by other files."""
        await self._correct_sizes(victims)
        results = _sum_results(victims)
        counted_bytes = sum(sandbox.size.bytes for sandbox in victims)
        excess_before = self.shared.measure_excess()
        for sandbox in victims:  # During the deletion, running tasks could change the excess.
            self.shared.put(self._identify(sandbox), NO_FOOTPRINT)
        unfreed = excess_before.minus(self.shared.measure_excess())
        await self.delete(victims)
        self._capacity.accept_loss(results.minus(unfreed))
        await self._record_freed(victims)
        return 2 * unfreed.bytes <= counted_bytes

    async def _shrink_caches(self, *, spares_results: bool) -> bool:
        """Free caches if that spares results or the disk is full. Return whether any were freed."""
        is_full = self._is_full()
        if not is_full and not spares_results:
            return False
        free, _ = self._disk()
        wanted = self._finished.find_shortage(free)
        if is_full:
            wanted = wanted.plus(self._finished.limits.reserve, 2)
        wanted_bytes = max(wanted.bytes, wanted.files * contents.FILE_BYTES_MIN)
        has_freed = self._shrink_cache(wanted_bytes)
        if has_freed:
            wanted_bytes -= self._disk()[0].bytes - free.bytes
        if self._reclaim_user_caches is not None and wanted_bytes > 0:
            has_freed |= await self._reclaim_user_caches(wanted_bytes, is_full)
        return has_freed

    def _choose_for_disk(self) -> Victims:
        if self._unmeasurable:  # They count as over any limit, and their results cannot be listed.
            return dict.fromkeys(islice(self._unmeasurable, BATCH_MAX), Reason.DISK)
        free, unfinished = self._assess_shortage()
        foreign = self._capacity.estimate_highest_loss()
        return self._finished.choose_for_disk(free, unfinished, foreign, is_full=self._is_full())

    async def _record_freed(self, deleted: Iterable[SandboxRecord]) -> None:
        """Take a reading before another program takes the space, so that the next one shows it."""
        await self._backlog.drain()
        if any(sandbox.has_partial_files for sandbox in deleted):
            # The next attempt may fill the disk again at once, and must then count as the cause.
            self._finished.end_shortage()
            reading = self._read_capacity(*self._disk())
            if reading is not None and reading.has_room:
                self._capacity.reset()
        self._assess_shortage()

    def _assess_shortage(self) -> tuple[Size, Mapping[str, Size]]:
        """Record a reading. Return the free room, and what users hold besides their results."""
        free, total = self._disk()
        use = SandboxUse(free, self.list_sizes(), {})
        if reading := self._read_capacity(free, total):
            self._record_reading(reading)
            use = self._summarize_use(reading)
        unmeasured = chain(self._unmeasured, self._sandboxes.released)
        self._finished.shortage.record(use, unmeasured)
        return free, self._list_unfinished(total.plus(free, -1))

    async def _review_accounts(self) -> bool:
        """Bring the accounts up to date, and return whether they are complete."""
        reading = self._read_capacity(*self._disk())
        is_outdated = reading is not None and self._capacity.needs_review(reading)
        return await self._review_shares(is_outdated)

    async def _record_room(self) -> None:
        """Record a reading of a disk that is not short of space."""
        reading = self._read_capacity(*self._disk())
        if reading is None:
            return
        self._capacity.record_rise(reading)
        if self._capacity.needs_review(reading):
            if not await self._review_shares(True):
                return
            reading = self._read_capacity(*self._disk()) or reading
        self._record_reading(reading)
        if not self._sandboxes.released:  # These are in no account, and would later look new.
            self._finished.shortage.record_room(self._summarize_use(reading))

    def _summarize_use(self, reading: Reading) -> SandboxUse:
        accounts = reading.accounts
        return SandboxUse(reading.free, self.list_sizes(), accounts.running, accounts.occupied)

    def _record_reading(self, reading: Reading) -> None:
        self._capacity.update(reading)
        self._audits.record_capacity(self._capacity.size)

    def _read_capacity(self, free: Size, total: Size) -> Reading | None:
        held = self._sum_accounts()
        if held is None or not total.bytes:
            self._finished.record_excess(self.shared.measure_excess(), self._finished.size)
            return None
        excess = self.shared.measure_excess()
        self._finished.record_excess(excess, held.total)
        has_room = self._finished.has_room(free, contents.sum_sizes(held.running.values()))
        has_room &= not held.may_be_too_low  # Such a reading must not become the usual one.
        now_ms = self._now_ms()
        capacity = free.plus(held.total).minus(excess)
        accounts_ms = now_ms - held.age_ms
        return Reading(capacity, free, has_room, self._is_full(), held, now_ms, accounts_ms)

    async def _is_short_of_space(self) -> bool:
        """Compare the free space with the limits. If it may be low, measure all sandboxes."""
        limits = self._finished.limits
        amounts = zip(*self._disk(), limits.reserve, strict=True)
        if all(free >= max(limits.headroom * total, 2 * low) for free, total, low in amounts):
            if batch := list(islice(self._unmeasured, MEASURED_AHEAD_MAX)):
                await self._measure(batch)
            return False
        # Otherwise results would be deleted for space that is about to become free anyway.
        await self._backlog.drain()
        while batch := list(islice(self._unmeasured, BATCH_MAX)):
            await self._measure(batch)
            self._throttle(_find_backlog_owners(self._sandboxes.released, tolerated=BATCH_MAX))
        return any(self._finished.find_shortage(self._disk()[0]))

    def _may_blame_wrong_user(self) -> bool:
        """Return whether stale sandbox sizes could select the wrong user's results."""
        shortage = self._finished.find_shortage(self._disk()[0])
        return self._audits.is_urgent(shortage) and len(self.list_sizes()) > 1

    async def _continue_audit(self) -> None:
        """Measure a batch in the background, so that a large sandbox delays no deletion."""
        if self._audit is None:
            is_full = self._is_full()
            count = AUDITED_WHILE_FULL if is_full else MEASURED_AHEAD_MAX
            batch = self._audits.take_batch(count, self._now_ms(), is_full=is_full)
            if not batch:
                return
            sizes = {sandbox: sandbox.size for sandbox in batch if self._is_measured(sandbox)}
            results = self._audit_pool.submit(_measure_all, sizes, self._grid)
            self._audit = _AuditBatch(sizes, results, self._now_ms())
        sizes, results, began_ms = self._audit
        await asyncio.wait([asyncio.wrap_future(results)], timeout=INTERVAL_S)
        if results.done():
            self._audit = None
            current = {
                sandbox: measured
                for sandbox, measured in results.result().items()
                if self._is_measured(sandbox) and sandbox.size == sizes[sandbox]
            }
            self._record_corrections(current)
            self._audits.finish_batch(began_ms, self._now_ms())

    async def _audit_all(self) -> None:
        self._audit = None
        began_ms = self._now_ms()
        await self._correct_sizes(self._audits.take_all())
        self._audits.finish_batch(began_ms, self._now_ms())

    async def _correct_sizes(self, sandboxes: Iterable[SandboxRecord]) -> None:
        async for results in self._measure_in_batches(list(filter(self._is_measured, sandboxes))):
            self._record_corrections(results)

    def _record_corrections(self, results: _Results) -> None:
        """Record repeated measurements. No user and no other program is blamed for a change."""
        finished = self._finished
        held_before = finished.size.plus(self.shared.measure_excess(), -1)
        finished.shortage.exempt(results)
        self._record_sizes(results)
        held = finished.size.plus(self.shared.measure_excess(), -1)
        self._capacity.lower(held_before.minus(held).at_most(self._audits.unchecked_rise))
        self._audits.record_capacity(self._capacity.size)

    def _identify(self, sandbox: SandboxRecord) -> TreeId:
        return TreeId(self._finished.group_of[sandbox].key.owner, sandbox)

    def _measure_shared(self, sandbox: SandboxRecord) -> Size:
        return self.shared.measure_shared(self._identify(sandbox))

    def _is_measured(self, sandbox: SandboxRecord) -> bool:
        lacks_size = sandbox in self._unmeasured or sandbox in self._unmeasurable
        return sandbox in self._finished.group_of and not lacks_size

    async def _measure(self, sandboxes: Sequence[SandboxRecord]) -> None:
        async for results in self._measure_in_batches(sandboxes):
            self._record_sizes(results)

    async def _measure_in_batches(
        self, sandboxes: Sequence[SandboxRecord]
    ) -> AsyncIterator[_Results]:
        # Small batches bound the memory of footprints, and the time for adding them.
        for begin in range(0, len(sandboxes), MEASURED_AHEAD_MAX):
            batch = sandboxes[begin : begin + MEASURED_AHEAD_MAX]
            yield await self._run(partial(_measure_all, batch, self._grid))

    def _record_sizes(self, results: _Results) -> None:
        for sandbox, measured in results.items():
            self._unmeasured.pop(sandbox, None)
            if isinstance(measured, TreeTooLarge):
                self._unmeasurable.add(sandbox)
            elif isinstance(measured, OSError):  # An earlier size is the best estimate.
                log.warning(
                    "sandbox_not_collected", path=str(sandbox.path), error=measured.strerror
                )
                self._finished.resize(sandbox, sandbox.size.at_least(Size(0, 1)))
            else:
                self._finished.resize(sandbox, measured.total)
                self.shared.put(self._identify(sandbox), measured.footprint)
                if measured.prunable.files:
                    self._prunable[sandbox] = measured.prunable

    async def _prune(self) -> bool:
        """Delete as much input, or else scratch, as is needed. Return False if there is none."""
        shortage = self._finished.find_shortage(self._disk()[0])
        unit = 0 if shortage.bytes else 1  # An index into `Size`: bytes, or else files.
        prunable = self._prunable
        copies = [sandbox for sandbox in prunable if sandbox.has_input]
        chosen: list[SandboxRecord] = []
        left = shortage[unit]
        for sandbox in heapq.nlargest(BATCH_MAX, copies or prunable, lambda s: prunable[s][unit]):
            if left > 0:
                left -= prunable.pop(sandbox)[unit]
                chosen.append(sandbox)
        if not chosen:
            return False
        if copies:
            await self._run(partial(_delete_input, chosen))
            log.info("sandboxes_pruned", count=len(chosen), of="input")
        else:
            await self._run(partial(_delete_scratch, chosen))
            log.info("sandboxes_pruned", count=len(chosen), of="scratch")
        await self._measure(chosen)
        if not copies:
            for sandbox in chosen:
                prunable.pop(sandbox, None)  # What is left cannot be deleted.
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


def _group_by_owner(sandboxes: Iterable[SandboxRecord]) -> dict[str, list[SandboxRecord]]:
    groups: dict[str, list[SandboxRecord]] = {}
    for sandbox in sandboxes:
        groups.setdefault(sandbox.owner, []).append(sandbox)
    return groups


def _delete_input(with_input: Iterable[SandboxRecord]) -> None:
    for sandbox in with_input:
        sandbox.has_input = False
        _try(contents.delete_input, sandbox.path)


def _mark_stored(stored: Iterable[SandboxRecord]) -> None:
    for sandbox in stored:
        with suppress(OSError):  # After a restart, its results are then merely kept for longer.
            contents.write_note(sandbox.path, Note.STORED, b"")


def _delete_scratch(sandboxes: Iterable[SandboxRecord]) -> None:
    for sandbox in sandboxes:
        _try(contents.delete_scratch, sandbox.path)


def _measure_all(sandboxes: Iterable[SandboxRecord], grid: Grid) -> _Results:
    return {sandbox: _measure(sandbox.path, grid) for sandbox in sandboxes}


def _measure(sandbox: Path, grid: Grid) -> _Measurement | OSError:
    sampler = Sampler(grid)
    try:
        total, prunable = contents.measure(sandbox, sampler.add_entry)
    except FileNotFoundError:
        return _Measurement(Size(0, 1), Size(), NO_FOOTPRINT)
    except OSError as error:
        return error
    return _Measurement(total, prunable, sampler.build())


def _try(work: Callable[[Path], T], sandbox: Path) -> T | None:
    try:
        return work(sandbox)
    except OSError as error:
        log.warning("sandbox_not_collected", path=str(sandbox), error=error.strerror)
        return None

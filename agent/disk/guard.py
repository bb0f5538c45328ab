"""Enforces the disk limits of tasks and the shares of users; see docs/agents-reference.md."""

import asyncio
import time
from collections.abc import Callable, Collection
from contextlib import suppress
from pathlib import Path
from typing import Final, Protocol

import structlog
from msgspec.structs import replace
from prometheus_client import CollectorRegistry, Counter

from trimast.agent.core import events as ev
from trimast.agent.core.effects import StartProcess
from trimast.agent.core.tasks.task import OverDisk, Phase
from trimast.agent.disk.accounts import DiskAccounts, Sources
from trimast.agent.disk.ballast import PIECES, Ballast
from trimast.agent.disk.failed_writes import FailedWrites, find_finished_launch
from trimast.agent.disk.kernel_quotas import can_limit_growth
from trimast.agent.disk.shares import BYTES, FILES, Account, SharePolicy, Stage
from trimast.agent.disk.suspects import Suspects
from trimast.agent.launcher.disk.block_counters import find_in_sysfs
from trimast.agent.launcher.messages import Shortage, ShortageReport
from trimast.agent.runtime.launcher_link import LauncherLink
from trimast.agent.sandbox.collector.capacity import NOBODY, AccountSum
from trimast.agent.sandbox.collector.collector import UNLIMITED, read_disk
from trimast.agent.sandbox.contents import Size, sum_sizes
from trimast.agent.sandbox.disk_usage import DiskLimits
from trimast.agent.sandbox.fetcher.settings import Unavailable
from trimast.model.disk_use import DiskUse, UserDiskUse, summarize_disk_use
from trimast.model.ids import JOBS, LaunchId
from trimast.model.units import MIB
from trimast.process.clock import monotonic_ms

log = structlog.get_logger()

POLL_S: Final = 0.1
"""The interval between reads of the free space while tasks run. A read walks no files."""
IDLE_POLL_S: Final = 1.0
MEASURE_WAIT_S: Final = 1.0
"""After this time, a review continues with the earlier sizes of the users who take longer."""
CONFIRMATION_S: Final = 0.01
"""The delay before a new shortage is read again, since XFS briefly reserves space for a clone."""
OVERFLOW_S: Final = 2.0
"""How long the disk is assumed to have been full when input reports that it has run out of room."""
FLOORS_PER_RESERVE: Final = 64
"""Writes are assumed to fail once less than this part of the reserve is left."""
XFS_UNUSABLE: Final = Size(4 * MIB, 0)
"""XFS reserves this much at a time for a large write, and refuses that write if less is left."""
CLEANUP_FILE_BYTES_MAX: Final = 64 * 1024
"""The file size limit for tasks of a user who exceeds their share. It permits some output."""
_WRITING_PHASES: Final = (Phase.STARTING, Phase.RECOVERING, Phase.RUNNING)
_Termination = ev.ProcessExited | ev.ProcessVanished
_UNMEASURABLE: Final = (
    "The sandbox cannot be measured, so it counts as over its disk limit; create fewer files, or"
    " nest them less deeply"
)


class Cleanup(Protocol):
    """The subset of the `Collector` interface that `DiskGuard` uses."""

    @property
    def foreign_growth(self) -> Size: ...

    def find_shortage(self, free: Size) -> Size: ...


class DiskGuard:
    """Reviews the accounts periodically, and at once when the disk becomes nearly full.

    Args:
        reserve: See `SharePolicy`. It is empty in a cluster that cannot tell users apart.
        every_ms: The interval between reviews while the disk has room.
        is_full: Returns whether the agent has stopped accepting tasks for lack of space.
        cleanup: The garbage collector.

    Attributes:
        is_reserve_open: Whether those who have filled the disk are stopped, so that the other
            users may have the reserve.
    """

    def __init__(
        self,
        work_dir: Path,
        sources: Sources,
        submit: Callable[[ev.AgentEvent], None],
        *,
        limits: DiskLimits,
        reserve: Size,
        every_ms: int,
        registry: CollectorRegistry,
        is_full: Callable[[], bool] = lambda: False,
        cleanup: Cleanup,
    ) -> None:
        self._cleanup = cleanup
        self._is_full = is_full
        self._work_dir = work_dir
        self._state = sources.state
        self._sandboxes = sources.sandboxes
        self._volumes = sources.volumes
        self._caches = sources.caches
        self._find_layers = sources.find_layers
        self._submit = submit
        self._limits = limits
        self._reserve = reserve
        self._every_s = every_ms / 1000
        self._accounts = DiskAccounts(work_dir, sources, self._enforce_task_limit)
        self._policy = SharePolicy(reserve)
        self._suspects = Suspects(reserve)
        self.ballast: Final = Ballast(work_dir / "ballast", reserve.bytes)
        self.is_reserve_open = False
        self._reviewing = asyncio.Lock()
        self._reviewed_free = Size()
        self._due_s = 0.0
        self._wakeup = asyncio.Event()
        self._is_idle = True
        self._is_stopping = False
        self._is_behind = False
        """Whether a user may have written much since they were measured."""
        self._stopped: set[LaunchId] = set()
        """The launches that were stopped for a share, until their sandboxes are released."""
        self._held_events: list[ev.AgentEvent] = []
        self._cleanup_reasons: dict[LaunchId, str] = {}
        self._failed_writes = FailedWrites(
            self._list_writable, self._accounts.find_deleted_file_writers
        )
        self._launcher: LauncherLink | None = None
        self._floor = Size()
        self._had_room_s = 0.0
        """When writes were last seen to be possible, on the wall clock that stamps files."""
        self._lacks_quotas = False
        self._report = DiskUse()
        self._exceeded = Counter(
            "trimast_agent_disk_quota_exceeded_total",
            "Tasks killed because their sandbox exceeded its disk limit.",
            registry=registry,
        )

    def watch_launcher(self, launcher: LauncherLink, reserve: Size) -> None:
        """Learn when the disk is full. Unlike shares, that also works without certificates."""
        self._launcher = launcher
        self._floor = Size(*(amount // FLOORS_PER_RESERVE for amount in reserve))
        if reserve.bytes and find_in_sysfs(str(self._work_dir), "xfs"):
            self._floor = self._floor.plus(XFS_UNUSABLE)
        launcher.watch_disk(self._floor, self._on_shortage)

    def report(self) -> DiskUse:
        """Return the use of the disk at the last review."""
        return self._report

    def read_disk(self, path: Path) -> tuple[Size, Size]:
        """Return the free and the total room. The ballast is a part of the reserve, and so free."""
        free, total = read_disk(path)
        return free.plus(self.ballast.size), total

    def read_room(self) -> Size:
        """Return how much can be written now."""
        free, _total = read_disk(self._work_dir)
        return free

    def is_filled_by_others(self, user: str) -> bool:
        """Return whether another user exceeds their share."""
        return bool(self._policy.restrictions.keys() - {user})

    async def measure_batch_tasks(self) -> dict[LaunchId, Size]:
        """Return the room that each launch holds, unless it may run forever."""
        await self.review()
        services = {task.key for task in self._state.tasks.values() if task.metadata.is_service}
        return {
            launch: size
            for launch, size in self._accounts.list_launches().items()
            if launch.key.framework_id == JOBS and launch.key not in services
        }

    async def record_overflow(self, user: str) -> None:
        """Excuse the tasks of others after a user's input has filled the disk for a moment."""
        if self._reserve.bytes and self._find_exhausted_unit() is None:
            shortage = Shortage(time.time() - OVERFLOW_S, lacks_inodes=False)
            for launch in self._list_writers():
                if self._sandboxes.owner_of_launch(*launch) != user:
                    self._failed_writes.assign_blame(launch, is_innocent=True)
                    self._on_shortage(ShortageReport(launch, shortage))
        await self.review()

    def admit(self, order: StartProcess) -> int | None:
        """Return the size limit for the files of a launch in bytes, if any.

        This runs in a worker thread. From now on, the volumes of the launch count for its user.

        Raises:
            Unavailable: Its user exceeds their share, so it must wait or run on another agent.
        """
        user = self._sandboxes.owner_of_launch(order.key, order.fence)
        for mount in order.options.mounts:
            self._volumes.record_user(mount.volume_id, user)
        restriction = self._policy.restrictions.get(user)
        if restriction is None:
            return None
        options = order.options
        brings_files = (
            order.task.command.uris or order.inputs or options.environment or order.checkpoint
        )
        can_clean_up = options.mounts and not options.is_service and not brings_files
        if restriction.stage is not Stage.CLEANUP or not can_clean_up:
            raise Unavailable(restriction.reason)
        limit = f"until then, a task can write at most {CLEANUP_FILE_BYTES_MAX} bytes to a file"
        self._cleanup_reasons[LaunchId(order.key, order.fence)] = f"{restriction.reason}; {limit}"
        return CLEANUP_FILE_BYTES_MAX

    def forward(self, event: ev.AgentEvent) -> None:
        """Submit an event of the containerizer. An exit on a full disk waits for a review.

        A fast writer fails before it is measured, and may be unable to write why. Later events
        wait too, because the core relies on their order.
        """
        if isinstance(event, ev.ExitObserved) and event.has_layer:
            self._failed_writes.assume_written(LaunchId(event.key, event.fence))
        is_failure = isinstance(event, ev.ProcessExited) and event.exit_code != 0
        needs_review = is_failure and self._has_filled_up()
        if (launch := find_finished_launch(event)) is not None:
            reason = self._cleanup_reasons.pop(launch, "")
            if reason and is_failure:
                self._stop(launch, reason)
            needs_review |= launch in self._failed_writes or self._find_exhausted_unit() is not None
        if self._held_events or needs_review:
            self._held_events.append(event)
            if isinstance(event, _Termination | ev.ExitObserved):
                self._submit(ev.ExitObserved(event.key, event.fence))
        else:
            self._submit(event)
        if self._held_events or self._is_idle:
            self._wakeup.set()

    async def keep_watching(self) -> None:
        """Review the accounts whenever that is due, until cancelled."""
        await self._resize_ballast()
        await self._sandboxes.is_complete.wait()
        loop = asyncio.get_running_loop()
        while True:
            if self._find_exhausted_unit() is None:
                self._had_room_s = time.time()
                await self._clear_shortages()
            if self._held_events or loop.time() >= self._due_s or self._has_changed():
                await self.review()
            if self._held_events and self._has_changed():
                await self.review()  # The disk has filled up during the first one.
            for _ in range(len(self._held_events)):  # Later ones need the next review.
                # The event stays in the list meanwhile, so that no later one overtakes it.
                event = await self._failed_writes.amend(self._held_events[0])
                if isinstance(event, _Termination) and event.may_have_partial_files:
                    await asyncio.to_thread(self._sandboxes.mark_partial, event.key, event.fence)
                del self._held_events[0]
                self._submit(event)
            self._is_idle = not self._state.tasks
            interval_s = min(IDLE_POLL_S, self._every_s)
            if self._reserve.bytes and not self._is_idle:
                interval_s = POLL_S
            if not self._held_events:
                self._wakeup.clear()
            with suppress(TimeoutError):
                await asyncio.wait_for(self._wakeup.wait(), interval_s)

    def close(self) -> None:
        self._accounts.close()

    async def review_if_changed(self, is_outdated: bool) -> bool:
        """Enforce the disk shares, and return whether the accounts are complete.

        Args:
            is_outdated: Whether the caller needs new accounts even after a small change.
        """
        if not self._reserve.bytes:
            return True
        if self._suspects.contested and self._is_short(self._read_free()):
            is_outdated = True  # The cleanup waits for the end of their grace period.
        if is_outdated or not self._due_s or self._has_changed():
            await self.review()
        return self._accounts.is_complete

    def sum_accounts(self) -> AccountSum | None:
        """Return what all users hold, or None if the agent cannot tell users apart."""
        if not self._reserve.bytes:
            return None
        held = self._accounts.sum_measured()
        enforced_units = () if self._stopped else self._policy.short_units
        limit = Size(*(0 if unit in enforced_units else UNLIMITED for unit in (BYTES, FILES)))
        stoppable = {user: size.at_most(limit) for user, size in held.stoppable.items()}
        return held._replace(stoppable=stoppable, is_contested=bool(self._suspects.contested))

    def list_unfinished(self, disk_used: Size) -> dict[str, Size]:
        """Return all that each user holds besides the sandboxes of terminated tasks.

        Unexplained growth counts even beside a lone user, since it may be from a user of another
        agent on the same disk.

        Args:
            disk_used: The caller's reading. A new one could miss a burst that the caller has seen.
        """
        return {
            user: account.total.plus(account.deferred).plus(account.finished, -1)
            for user, account in self._accounts.summarize(disk_used).items()
        }

    async def review(self) -> None:
        """Measure the accounts, and act on them."""
        async with self._reviewing:
            free = self._read_free()
            is_tight = self._is_tight(free) or bool(self._policy.restrictions)
            # A disk can stay full for days, and large trees are not walked all that time.
            is_urgent = is_tight and (self._is_stopping or self._is_behind or self._has_changed())
            self._reviewed_free = free
            await self._accounts.measure(is_urgent=is_urgent, timeout_s=MEASURE_WAIT_S)
            if self._reserve.bytes:
                await self._accounts.limit_growth(self._find_room())
                await self._check_quotas()
            free, total = self.read_disk(self._work_dir)
            if self._is_tight(free) and not is_tight:
                await asyncio.sleep(CONFIRMATION_S)
                free, total = self.read_disk(self._work_dir)
            used = total.plus(free, -1)
            accounts = self._accounts.summarize(used)
            late = (account.late_max for account in accounts.values())
            self._is_behind = any(map(self._policy.is_significant, late))
            self._review_shares(accounts, free, used)
            self._enforce_shares(accounts, free)
            if (unit := self._find_exhausted_unit()) is not None:
                self._assign_blame(accounts, unit)
                await self._failed_writes.check_deleted_files()
            self._report = self._make_report(accounts)
            if self._reserve.bytes:
                await self._accounts.remainder.save_baseline(self._policy.is_significant)
            restrictions = self._policy.restrictions.values()
            self._is_stopping = any(restriction.to_stop for restriction in restrictions)
            if not self._is_stopping:  # Otherwise the writer would take what the ballast gives up.
                await self._resize_ballast()
                self.is_reserve_open = bool(restrictions)
            interval_s = self._every_s
            if self._is_stopping:
                interval_s = POLL_S
            elif is_tight:
                interval_s = min(interval_s, IDLE_POLL_S)
            self._due_s = asyncio.get_running_loop().time() + interval_s

    async def _check_quotas(self) -> None:
        lacks_quotas = not await asyncio.to_thread(can_limit_growth, self._work_dir)
        if lacks_quotas and not self._lacks_quotas:
            remedy = "if users share this agent, run it as root, and mount its disk with usrquota"
            log.info("disk_quotas_unavailable", path=str(self._work_dir), remedy=remedy)
        self._lacks_quotas = lacks_quotas

    def _find_exhausted_unit(self) -> int | None:
        """Return `FILES` or `BYTES` if so little of it is left that writes fail."""
        room = self.read_room()
        return next((unit for unit in (FILES, BYTES) if room[unit] < self._floor[unit]), None)

    def _list_writers(self) -> list[LaunchId]:
        return [
            LaunchId(task.key, task.fence)
            for task in self._state.tasks.values()
            if task.key.framework_id == JOBS and task.phase in _WRITING_PHASES
        ]

    async def _list_writable(self, launch: LaunchId) -> list[Path]:
        """Return the sandbox of a launch, its user's caches and its container's layers."""
        sandbox = self._sandboxes.find(*launch)
        if sandbox is None:
            return []
        user = self._sandboxes.owner_at(sandbox)
        homes = [cache.home for cache in self._caches if cache.owner[0] == user]
        return [sandbox, *filter(Path.exists, homes), *await self._find_layers(launch)]

    def _assign_blame(self, accounts: dict[str, Account], unit: int) -> None:
        victims: Collection[str] = ()
        if self._reserve.bytes:
            outdated = self._accounts.outdated_users | self._suspects.sizes.keys()
            victims = self._policy.find_victims(accounts, unit, outdated)
        # A launcher of an earlier release outlives the upgrade of its agent.
        is_watched = self._launcher is not None and self._launcher.watches_disk
        shortage = Shortage(self._had_room_s, lacks_inodes=unit == FILES)
        for launch in self._list_writers():
            is_innocent = self._sandboxes.owner_of_launch(*launch) in victims
            self._failed_writes.assign_blame(launch, is_innocent=is_innocent)
            if not is_watched:
                self._on_shortage(ShortageReport(launch, shortage))

    def _on_shortage(self, report: ShortageReport) -> None:
        launch = report.launch
        task = self._state.tasks.get(launch.key)
        # A cleanup starts on a full disk, and must be able to succeed there.
        if task is None or task.fence != launch.fence or launch in self._cleanup_reasons:
            return
        if report.shortage.is_warning:
            self._failed_writes.add_warning(launch)
            return
        # A file that could not be created leaves no trace, and volumes are not searched.
        is_traceable = not (report.shortage.lacks_inodes or task.metadata.volume_ids)
        self._failed_writes.add(launch, report.shortage.since_s, is_traceable=is_traceable)

    async def _clear_shortages(self) -> None:
        for order in await self._failed_writes.find_unharmed():
            if self._launcher is not None and self._launcher.watches_disk:
                self._launcher.send(order)

    def _review_shares(self, accounts: dict[str, Account], free: Size, used: Size) -> None:
        previous = self._policy.restrictions
        suspects = self._suspects
        if self._reserve.bytes:
            suspects.review(
                accounts,
                free,
                monotonic_ms(),
                is_short=self._is_short(free),
                is_blocked=self._is_full() and previous.keys() <= suspects.sizes.keys(),
                killed=self._stopped,
            )
        self._policy.review(
            accounts,
            free,
            is_full=self._is_full(),
            used=used,
            recovering=self._accounts.recovering_users,
            suspected=suspects.sizes,
            hiding=suspects.overdue,
        )
        for user, restriction in self._policy.restrictions.items():
            if user not in previous:
                log.warning("disk_share_exceeded", user=user, reason=restriction.reason)

    def _enforce_shares(self, accounts: dict[str, Account], free: Size) -> None:
        for user in accounts:
            restriction = self._policy.restrictions.get(user)
            if restriction is None:
                if not self._is_tight(free):
                    self._accounts.settle(user)
                continue
            for launch in restriction.to_stop:
                self._stop(launch, restriction.reason, is_excused=restriction.is_excused)
                self._stopped.add(launch)
            if not restriction.to_stop:
                self._accounts.settle(user)
        if self._stopped:
            self._stopped.intersection_update(self._sandboxes.live())

    def _enforce_task_limit(self, launch: LaunchId, used_bytes: int | None) -> None:
        task = self._state.tasks.get(launch.key)
        limit_bytes = None if task is None else self._limits.of(task)
        if limit_bytes is None:
            return
        if used_bytes is None:
            self._exceeded.inc()
            self._stop(launch, _UNMEASURABLE)
        elif used_bytes > limit_bytes:
            self._exceeded.inc()
            self._submit(ev.DiskExceeded(*launch, OverDisk(used_bytes, limit_bytes)))

    def _stop(self, launch: LaunchId, reason: str, *, is_excused: bool = False) -> None:
        self._submit(ev.DiskExceeded(*launch, OverDisk(0, 0, reason, is_excused)))

    async def _resize_ballast(self) -> None:
        stages = {restriction.stage for restriction in self._policy.restrictions.values()}
        if Stage.BARRED in stages or not self._reserve.bytes:
            count = 0
        elif stages:
            # The other half is for the case that a cleanup fills the disk again.
            count = min(self.ballast.count, PIECES // 2)
        elif self._is_tight(self._read_free()):
            return
        else:
            count = PIECES
        if count != self.ballast.count:
            await asyncio.to_thread(self.ballast.resize, count)

    def _is_tight(self, free: Size) -> bool:
        has_shares = self._reserve.bytes > 0
        return has_shares and self._policy.is_tight(free, is_full=self._is_full())

    def _is_short(self, free: Size) -> bool:
        return self._is_tight(free) or any(self._cleanup.find_shortage(free))

    def _has_filled_up(self) -> bool:
        """Return whether the disk is nearly full, and has changed since the last review."""
        if not self._reserve.bytes or not self._is_tight(self._read_free()):
            return False
        return self._reviewing.locked() or self._has_changed()

    def _has_changed(self) -> bool:
        """Return whether the free room has changed so much that the last review is out of date."""
        if not self._reserve.bytes:
            return False
        free = self._read_free()
        if self._is_tight(free) or self._policy.restrictions:
            return self._policy.is_significant(free.plus(self._reviewed_free, -1))
        amounts = zip(free, self._reviewed_free, strict=True)
        return any(max(pair) > 2 * min(pair) for pair in amounts)

    def _find_room(self) -> Size:
        """Return how much one user may add, so that the running tasks of others can still write."""
        amounts = zip(self.read_room(), self._reserve, strict=True)
        return Size(*(max(left // 2, left - reserve // 4) for left, reserve in amounts))

    def _read_free(self) -> Size:
        free, total = self.read_disk(self._work_dir)
        self._accounts.remainder.record_use(total.minus(free))
        return free

    def _make_report(self, accounts: dict[str, Account]) -> DiskUse:
        totals = {user: account.total for user, account in accounts.items()}
        if self._is_full():  # Otherwise the operator would blame a user for another program.
            unknown = totals.get(NOBODY, Size())
            foreign = self._cleanup.foreign_growth
            # XFS offers fewer inodes as its space runs out, although nobody has taken those.
            free, total = self.read_disk(self._work_dir)
            of_users = sum_sizes(totals.values()).minus(unknown)
            files_max = total.minus(free).minus(of_users).files
            totals[NOBODY] = unknown.at_least(Size(foreign.bytes, min(foreign.files, files_max)))
        users = [
            UserDiskUse(user, *total, is_over_share=user in self._policy.restrictions)
            for user, total in totals.items()
            if any(total)
        ]
        report = summarize_disk_use(users, self._accounts.list_volumes())
        is_shared = len(accounts.keys() - {NOBODY}) > 1
        needs_quotas = is_shared and self._lacks_quotas
        sees_bursts = self._launcher is not None and self._launcher.sees_bursts
        misses_bursts = self._floor.bytes > 0 and not sees_bursts
        return replace(report, needs_quotas=needs_quotas, misses_bursts=misses_bursts)

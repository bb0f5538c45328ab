"""Compares the free room with the accounts, to tell who has caused a shortage."""

import time
from collections.abc import Awaitable, Callable, Collection, Iterable, Mapping
from itertools import chain
from pathlib import Path
from typing import Final

from trimast.agent.sandbox import contents
from trimast.agent.sandbox.collector.backlog import DeletionBacklog
from trimast.agent.sandbox.collector.capacity import NOBODY, AccountSum, Reading, UsualCapacity
from trimast.agent.sandbox.collector.growth import SandboxUse
from trimast.agent.sandbox.collector.measurements import Measurements
from trimast.agent.sandbox.collector.policy import FinishedSandboxes
from trimast.agent.sandbox.collector.shared_blocks import SharedBlocks
from trimast.agent.sandbox.contents import Size
from trimast.agent.sandbox.sandboxes import Sandboxes, SandboxRecord

TIMESTAMP_LAG_S: Final = 0.1
"""The safety margin between a disk reading and file timestamps."""
LISTING_LAG_MS: Final = 1_000
"""The accounts can lack a sandbox that was created this long before their oldest walk."""


class DiskReadings:
    """Takes readings for the usual capacity and the allowances. See `Collector` for the arguments.

    Attributes:
        has_all_accounts: Whether the accounts were complete at the last `review_accounts`.
        hidden_max: The most that unmeasured sandboxes held when they were released. The accounts
            lose track of that when other programs free space.
    """

    def __init__(
        self,
        sandboxes: Sandboxes,
        finished: FinishedSandboxes,
        shared: SharedBlocks,
        capacity: UsualCapacity,
        *,
        measurements: Measurements,
        backlog: DeletionBacklog,
        is_full: Callable[[], bool],
        review_shares: Callable[[bool], Awaitable[bool]],
        list_unfinished: Callable[[Size], Mapping[str, Size]],
        sum_accounts: Callable[[], AccountSum | None],
        disk: Callable[[], tuple[Size, Size]],
        now_ms: Callable[[], int],
    ) -> None:
        self._sandboxes = sandboxes
        self._finished = finished
        self._shared = shared
        self._capacity = capacity
        self._measurements = measurements
        self._backlog = backlog
        self._is_full = is_full
        self._review_shares = review_shares
        self._list_unfinished = list_unfinished
        self._sum_accounts = sum_accounts
        self._disk = disk
        self._now_ms = now_ms
        self.has_all_accounts = True
        self.hidden_max = Size()

    def take(self, free: Size, total: Size) -> Reading | None:
        """Return a reading in which the sandboxes that take long have an assumed size."""
        reading = self._read_capacity(free, total)
        if not self._finished.unmeasured:
            self.hidden_max = Size()
        external = self._capacity.external
        if reading is None:
            external.forget_missing(free, is_complete=True, has_room=True)
            return None
        if not self._measurements.has_backlog:
            reading = self._assume_sizes(reading, total.minus(free))
        self._capacity.record_late_growth()
        walked_ms = self._find_walked_ms(reading)
        self._capacity.ledger.record_free(free, reading.unwalked, reading.time_ms, walked_ms)
        external.record_capacity(reading.capacity, reading.time_ms, walked_ms)
        external.forget_missing(free, is_complete=walked_ms > 0, has_room=reading.has_room)
        # The reading itself may have revealed external data, which must cost no result.
        self._finished.unwritten = external.measure_finished()
        return reading

    def record_freed(self, deleted: Iterable[SandboxRecord]) -> None:
        """Take a reading before another program takes the space, so that the next one shows it."""
        free, total = self._disk()
        reading = self.take(free, total)
        if any(sandbox.has_partial_files for sandbox in deleted):
            # The next attempt may fill the disk again at once, and must then count as the cause.
            self._finished.end_shortage()
            if reading is not None and reading.has_room:
                self._capacity.reset()
        self.record_shortage(free, reading)

    def record_partly_freed(self) -> None:
        """Like `record_freed`, but while walks or deletions are unfinished."""
        if self.has_all_accounts and not self._measurements.has_backlog:
            reading = self.take(*self._disk())
            # Without room, the missing sizes would count as the growth of other programs.
            if reading is not None and reading.has_room:
                self._record_reading(reading)

    def record_shortage(self, free: Size, reading: Reading | None) -> None:
        """Record a reading of a disk that is short of space, for which all sizes are known."""
        if reading is not None:
            self._record_reading(reading)
        self.record_growth(free, reading)

    def record_growth(
        self, free: Size, reading: Reading | None, in_doubt: Collection[str] = ()
    ) -> None:
        """Update the allowances of all users but those in doubt."""
        use = SandboxUse(free, self._finished.list_sizes(), {})
        if reading is not None:
            use = self._summarize_use(reading)
        unmeasured = chain(self._finished.unmeasured, self._sandboxes.released)
        self._finished.shortage.record(use._replace(in_doubt=in_doubt), unmeasured)

    async def review_accounts(self) -> None:
        """Bring the accounts up to date."""
        reading = self._read_capacity(*self._disk())
        is_outdated = reading is not None and self._capacity.needs_review(reading)
        self.has_all_accounts = await self._review_shares(is_outdated)

    async def record_room(self) -> None:
        """Record a reading of a disk that is not short of space."""
        reading = self.take(*self._disk())
        if reading is None:
            return
        self._capacity.record_rise(reading)
        if self._capacity.needs_review(reading):
            if not await self._review_shares(True):
                return
            reading = self.take(*self._disk()) or reading
        self._record_reading(reading)
        if not self._sandboxes.released:  # These are in no account, and would later look new.
            self._finished.shortage.record_room(
                self._summarize_use(reading),
                self._finished.unmeasured,
                outdated=self._list_outdated(reading),
                unseen=self._capacity.ceiling.minus(reading.capacity),
            )

    def _find_walked_ms(self, reading: Reading) -> int:
        """Return a time before which a reading lacks no write of a task, or 0 if none is known."""
        if reading.outdated_since_ms == 0 or self._finished.unmeasured or not self.has_all_accounts:
            return 0
        return reading.accounts_ms - LISTING_LAG_MS

    def _list_outdated(self, reading: Reading) -> dict[SandboxRecord, Size]:
        """Return the slow sandboxes of running tasks, with their sizes in a reading."""
        sizes: dict[SandboxRecord, Size] = {}
        for path, tree in reading.accounts.trees.items():
            if tree.is_outdated and (sandbox := self._sandboxes.find_record(Path(path))):
                sizes[sandbox] = tree.size
        return sizes

    def _assume_sizes(self, reading: Reading, used: Size) -> Reading:
        """Return the reading with a size for the unmeasured sandboxes that it lacks."""
        capacity = self._capacity
        unmeasured = self._finished.unmeasured
        if len(unmeasured) == len(capacity.assumptions):
            return reading
        estimates = ((str(sandbox.path), sandbox.estimate) for sandbox in unmeasured)
        assumed_before = capacity.assumed
        capacity.assume(estimates, reading)
        unexplained = self._list_unfinished(used).get(NOBODY, Size())
        self.hidden_max = self.hidden_max.at_least(unexplained).at_least(capacity.assumed)
        added = capacity.assumed.minus(assumed_before)
        return reading._replace(capacity=reading.capacity.plus(added))

    def _summarize_use(self, reading: Reading) -> SandboxUse:
        accounts = reading.accounts
        period = self._capacity.ledger.period
        disputed = self._capacity.ledger.measure_disputed(is_full=reading.is_full)
        return SandboxUse(
            reading.free,
            self._finished.list_sizes(),
            accounts.running,
            accounts.occupied,
            foreign=self._shared.list_foreign(),
            added_max=None if period is None else period.written.minus(disputed),
            released=contents.sum_sizes(sandbox.estimate for sandbox in self._sandboxes.released),
            stoppable=accounts.stoppable,
        )

    def _record_reading(self, reading: Reading) -> None:
        describe = self._measurements.describe_tree
        unmeasured = chain(self._finished.unmeasured, self._sandboxes.released)
        trees = ((str(sandbox.path), describe(sandbox)) for sandbox in unmeasured)
        self._capacity.update(reading, trees)
        self._measurements.schedule_audit_if_changed()

    def _read_capacity(self, free: Size, total: Size) -> Reading | None:
        time_s = time.time() - TIMESTAMP_LAG_S
        held = self._sum_accounts()
        excess = self._shared.measure_excess()
        self._finished.unwritten = self._capacity.external.measure_finished()
        if held is None or not total.bytes:
            self._finished.record_excess(excess, self._finished.size)
            return None
        self._finished.record_excess(excess, held.total)
        running = contents.sum_sizes(held.running.values())
        has_room = self._finished.has_room(free, running)
        has_room &= not held.may_be_too_low  # Such a reading must not become the usual one.
        now_ms = self._now_ms()
        capacity = self._capacity.measure_current(free, held)
        in_trees = contents.sum_sizes(tree.size for tree in held.trees.values())
        unwalked = held.total.minus(in_trees).minus(self._finished.size)
        lacks_sandboxes = bool(self._sandboxes.released) or self._measurements.has_backlog
        lacks_sandboxes |= bool(self._backlog.list_sizes())
        return Reading(
            capacity,
            free,
            has_room=has_room,
            is_full=self._is_full(),
            accounts=held,
            time_ms=now_ms,
            accounts_ms=now_ms - held.age_ms,
            time_s=time_s,
            unwalked=unwalked.minus(self._capacity.external.measure_in(held.unwalked)),
            disk_size=total,
            lacks_sandboxes=lacks_sandboxes,
        )

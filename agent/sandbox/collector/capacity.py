"""Tells how much of a shortage other programs have caused, so that it costs no result.

The capacity of a disk is what its users hold, plus what is free. It falls when other programs
write, including the tasks of another agent on the same disk, but not when its own users do.
"""

from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from functools import reduce
from pathlib import Path
from types import MappingProxyType
from typing import Final, NamedTuple

from msgspec import DecodeError, json

from trimast.agent.sandbox.collector.baseline import FOREIGN_SHARE_MAX, Baseline, summarize
from trimast.agent.sandbox.collector.ceiling import CapacityCeiling
from trimast.agent.sandbox.collector.external_blocks import ExternalBlocks, ExternalSnapshot
from trimast.agent.sandbox.collector.ledger import GrowthLedger, Period, TreeSize
from trimast.agent.sandbox.collector.shared_blocks import SharedBlocks
from trimast.agent.sandbox.contents import Size
from trimast.agent.sandbox.footprints import Footprint
from trimast.process.durable_files import replace_file

NOBODY: Final = ""
"""The account of all that has no known user. It is never restricted."""
READINGS_MAX: Final = 3
"""The highest of these counts, since a reading can miss a task that writes or has just exited."""
NEGLIGIBLE_CHANGE: Final = 0.001
"""A smaller change of the capacity, as a fraction, is worth no measurement and no write."""
UNSAVED_S_MAX: Final = 60
"""After a restart, the period of the ledger can begin this much earlier than it did."""


class AccountSum(NamedTuple):
    """The total disk usage of all users, and the sandbox size of each user's running tasks.

    Attributes:
        total: It includes `SharedBlocks.measure_excess`.
        occupied: The total of each user, without their part of that excess.
        age_ms: The age of the oldest measurement in the total.
        may_be_too_low: Whether new images or checkpoints are still being measured.
        cached: The part of the total that is in the caches and environments of users.
        outdated_since_ms: The oldest measurement of the trees that were too slow for the last
            review. It is None without such trees, and 0 if one has never been measured.
        trees: The directory trees in the total by path, except finished sandboxes.
        unwalked: The footprints of checkpoints, and of deleted files that are still open.
        stoppable: What each user holds that the agent cannot delete, until shares are enforced.
        is_contested: Whether hidden files may decide who is the largest user; see `Suspects`.
    """

    total: Size
    running: Mapping[str, Size]
    occupied: Mapping[str, Size]
    age_ms: int = 0
    may_be_too_low: bool = False
    cached: Size = Size()
    outdated_since_ms: int | None = None
    trees: Mapping[str, TreeSize] = MappingProxyType({})
    unwalked: Sequence[Footprint] = ()
    stoppable: Mapping[str, Size] = MappingProxyType({})
    is_contested: bool = False


class Reading(NamedTuple):
    """The state of the disk at one moment.

    Attributes:
        has_room: Whether no result has to make way.
        is_full: Whether the agent has stopped accepting tasks.
        accounts_ms: The time of the oldest measurement in the capacity.
        time_s: Files that have changed after the reading have at least this Unix time.
        unwalked: What users hold outside all directory trees, without external data.
        lacks_sandboxes: Whether some are being deleted, or do not even have an assumed size yet.
    """

    capacity: Size
    free: Size
    has_room: bool
    is_full: bool
    accounts: AccountSum
    time_ms: int
    accounts_ms: int
    time_s: float
    unwalked: Size
    disk_size: Size
    lacks_sandboxes: bool = False

    @property
    def outdated_since_ms(self) -> int | None:
        """Like `AccountSum.outdated_since_ms`, but also 0 if sandboxes are missing."""
        return 0 if self.lacks_sandboxes else self.accounts.outdated_since_ms


class Assumption(NamedTuple):
    """The size with which an unmeasured tree counts, and the Unix time since which it does."""

    size: Size
    made_s: float


class Snapshot(NamedTuple):
    """The storage format."""

    baselines: list[Baseline]
    period: Period | None
    external: ExternalSnapshot = ExternalSnapshot()


class UsualCapacity:
    """The capacity that the disk had when it last had room. It outlasts restarts.

    A tree is identified by its path. See docs/decisions/0156-cleanup-beside-large-trees.md for the
    estimate, and docs/decisions/0157-files-are-the-evidence.md for its bounds.

    Attributes:
        loss: How much of it other programs had taken at the last reading.
        assumptions: The trees that were passed to `assume`, until `end_assumption`.
        assumed: Their total.
    """

    def __init__(self, path: Path, shared: SharedBlocks) -> None:
        self._shared = shared
        self._path = path
        self._recent = deque[Baseline](maxlen=READINGS_MAX)
        self._saved = Snapshot([], None)
        self._last: Reading | None = None
        self._rise: Reading | None = None
        self._peak_loss = Size()
        self._disputed = Size()
        self._ceiling = CapacityCeiling(Size())
        self._room_ms = 0
        self._audit_began_ms = 0
        self._audited_ms = 0
        """All finished sandboxes were measured after this time."""
        self.external: Final = ExternalBlocks(shared)
        self.ledger: Final = GrowthLedger(self.external)
        self.assumptions: Final[dict[str, Assumption]] = {}
        self.assumed = Size()
        self.loss = Size()

    @property
    def is_saved(self) -> bool:
        if self._saved.period is None:
            return self.ledger.period is None
        if abs(self.ledger.read_began_s() - self._saved.period.began_s) >= UNSAVED_S_MAX:
            return False
        if not is_close(self.size.plus(self.ledger.unsaved), self.size):
            return False
        if not self.external.is_close_to(self._saved.external):
            return False
        current = [baseline.copy_for_restart() for baseline in self._recent]
        saved = self._saved.baselines
        if current and saved and not is_close(current[-1].ceiling, saved[-1].ceiling):
            return False
        return self._is_similar(summarize(current), summarize(saved))

    @property
    def size(self) -> Size:
        return summarize(self._recent).capacity

    @property
    def ceiling(self) -> Size:
        return self._ceiling.size

    @property
    def needs_audit(self) -> bool:
        """Whether the capacity has risen above its ceiling."""
        return not is_close(self._measure_auditable().at_least(self.ceiling), self.ceiling)

    def measure_current(self, free: Size, accounts: AccountSum) -> Size:
        """Return the capacity for a new reading."""
        return free.plus(accounts.total).plus(self.assumed).minus(self._shared.measure_excess())

    def estimate_highest_loss(self) -> Size:
        """Return the loss with its sampling error and the disputed data, which cost no result."""
        return self._add_error(self.loss.plus(self._disputed))

    def preview_loss(self, reading: Reading) -> Size:
        """Return the most that is missing in a reading of incomplete accounts. Record nothing."""
        loss = self.ledger.measure_unexplained(reading.free, reading.unwalked)
        for baseline in self._recent:
            # The clones of an unmeasured tree are missing too, although they were not deleted.
            missing = self._compare(replace(baseline), reading._replace(is_full=False))
            loss = loss.at_least(missing)
        disputed = self._measure_disputed(loss, reading)
        return self._add_error(loss.plus(disputed))

    def assume(self, estimates: Iterable[tuple[str, Size]], reading: Reading) -> None:
        """Give unmeasured trees a size. The reading is the first that lacks them.

        An estimate counts only as far as it is missing, since a task may end by deleting files.
        """
        missing = self.size.minus(self.loss).minus(reading.capacity)
        for tree, estimate in estimates:
            if tree in self.assumptions:
                continue
            size = estimate.at_most(missing)
            missing = missing.minus(size)
            self.assumptions[tree] = Assumption(size, reading.time_s)
            self.assumed = self.assumed.plus(size)

    def end_assumption(self, tree: str, unchanged: Size) -> None:
        """Withdraw the assumed size of a tree, if any, given how much it has held all that time."""
        assumption = self.assumptions.pop(tree, None)
        if assumption is None:
            return
        if assumption.made_s <= self.ledger.read_began_s():
            self.distrust(assumption.size.minus(unchanged))
        self.assumed = self.assumed.minus(assumption.size)
        self._rise = None

    def record_late_growth(self) -> None:
        """Allow that the growth which walks have found in outdated trees predates the baselines."""
        growth = self.ledger.take_late_growth()
        for baseline in self._recent:
            baseline.add_doubt(growth)

    def begin_audit(self, now_ms: int) -> None:
        self._audit_began_ms = now_ms
        self._ceiling.begin_audit(self._measure_auditable())

    def distrust(self, amount: Size) -> None:
        """Record that files of this size may have counted while they did not exist."""
        for baseline in self._recent:
            baseline.distrust(amount)

    def record_vanished(self, amount: Size) -> None:
        """Like `distrust`, but a walk has shown it, so it also counts against the present audit."""
        self.distrust(amount)
        self._ceiling.distrust(amount)

    def finish_audit(self, skipped: Size) -> None:
        """Raise the ceiling, now that all but some sandboxes were measured after `begin_audit`."""
        self._audited_ms = self._audit_began_ms
        self._ceiling.finish_audit(self._measure_auditable().minus(skipped))
        for baseline in self._recent:
            baseline.ceiling = baseline.ceiling.at_least(self._ceiling.size)

    def record_rise(self, reading: Reading) -> None:
        """Remember the first reading above the usual capacity, until new accounts confirm it."""
        usual = self.size
        if not self._recent or is_close(reading.capacity.at_least(usual), usual):
            self._rise = None
        elif self._rise is None:
            self._rise = reading

    def needs_review(self, reading: Reading) -> bool:
        """Return whether outdated accounts could make a reading wrong in a way that matters."""
        if any(self.loss) and not reading.has_room:
            return True  # Deleted files that still count would cause further deletions.
        # The first review after a change can miss a tree that was not due.
        if reading.has_room and (self._rise or not is_close(reading.capacity, self.size)):
            return True
        return self._last is None or not is_close(reading.capacity, self._last.capacity)

    def update(self, reading: Reading, unmeasured: Iterable[tuple[str, TreeSize]]) -> None:
        """Record a reading, given the trees that it has without a measurement, or lacks."""
        self.record_rise(reading)
        if reading.has_room or not self._recent:
            self._add_baseline(reading)
            self._begin_period(reading, unmeasured)
        loss = self.ledger.measure_unexplained(reading.free, reading.unwalked)
        for baseline in self._recent:
            loss_since_baseline = self._compare(baseline, reading)
            loss = loss.at_least(loss_since_baseline)
        if self._last is not None:
            # The capacity also falls when outdated accounts are corrected. Other programs can only
            # have taken space that was free.
            taken = self._last.free.minus(reading.free)
            loss = loss.at_most(self._peak_loss.plus(taken))
        self._peak_loss = loss if reading.has_room else loss.at_least(self._peak_loss)
        self._last = reading
        self.loss = self._limit_to_foreign_data(loss, reading)
        self._disputed = self._measure_disputed(self.loss, reading)

    def accept_loss(self, replaced: Size) -> None:
        """Accept a part of the loss as lasting, after new data has replaced this much of the old.

        A busy agent thus regains its headroom on a disk that shrinks for good. Accepting the whole
        amount would make each deletion the reason for the next one.
        """
        amounts = zip(self.loss, replaced, strict=True)
        accepted = Size(*(min(lost, amount // 2) for lost, amount in amounts))
        self.lower(accepted)
        self.loss = self.loss.minus(accepted)

    def lower(self, amount: Size) -> None:
        """Lower the usual capacity, so that other programs are not blamed for this amount."""
        for baseline in self._recent:
            baseline.lower(amount)
        self._ceiling.lower(amount)
        self.ledger.lower(amount)

    def reset(self) -> None:
        """Make the next reading the usual capacity."""
        self._recent.clear()

    def load(self) -> None:
        """Read the file, if there is a valid one. This blocks, and must precede all walks."""
        with suppress(OSError, DecodeError):
            self._saved = json.decode(self._path.read_bytes(), type=Snapshot)
        baselines, period, external = self._saved
        self.external.restore(external)
        if baselines and period:
            self._recent.extend(map(replace, baselines))
            self._ceiling = CapacityCeiling(baselines[-1].ceiling)
            self.ledger.begin(period)

    def take_snapshot(self) -> Snapshot:
        """Return the argument for `save`, which later walks do not change."""
        self.record_late_growth()
        self._saved = Snapshot([], None)  # A write that fails must be repeated.
        baselines = [baseline.copy_for_restart() for baseline in self._recent]
        return Snapshot(baselines, self.ledger.take_snapshot(), self.external.take_snapshot())

    def save(self, snapshot: Snapshot) -> None:
        """Write the file, if the disk permits. This blocks."""
        with suppress(OSError):
            draft = self._path.with_suffix(".new")
            replace_file(self._path, json.encode(snapshot), draft=draft, sync=True)
            self._saved = snapshot

    def _is_similar(self, usual: Baseline, saved: Baseline) -> bool:
        changed_bytes = self._shared.measure_difference(usual.clones, saved.clones)
        if usual.clones.points:
            changed_bytes += abs(usual.explained_bytes - saved.explained_bytes)
            changed_bytes += abs(usual.free_bytes - saved.free_bytes)
        has_same_clones = changed_bytes <= NEGLIGIBLE_CHANGE * usual.capacity.bytes
        return has_same_clones and is_close(usual.capacity, saved.capacity)

    def _add_error(self, loss: Size) -> Size:
        error = summarize(self._recent).error
        # Without a loss, the error must not keep the agent full.
        error_max = Size(*(int(FOREIGN_SHARE_MAX * lost) for lost in loss))
        return loss.plus(error.at_most(error_max))

    def _measure_disputed(self, loss: Size, reading: Reading) -> Size:
        """Return by how much a loss would be higher if no user had written the disputed data."""
        disputed = self.ledger.measure_disputed(is_full=reading.is_full)
        unexplained = self.ledger.measure_unexplained(
            reading.free.plus(disputed, -1), reading.unwalked
        )
        return unexplained.minus(loss).at_most(disputed)

    def _limit_to_foreign_data(self, loss: Size, reading: Reading) -> Size:
        """Return a loss without the part that exceeds all data outside the accounts.

        Walks are not atomic, so a task can have faked the usual capacity.
        """
        period = self.ledger.period
        hidden_excess = self._shared.estimate_hidden_excess()
        # A file that was deleted before the shortage, and still counts, would hide foreign data.
        is_current = min(self._audited_ms, reading.accounts_ms) > self._room_ms
        if period is None or hidden_excess is None or not is_current:
            return loss
        proven = reading.capacity.minus(reading.unwalked).minus(hidden_excess)
        proven = proven.minus(Size(self._shared.measure_foreign())).minus(period.settled_shared)
        return loss.at_most(period.disk_size.at_least(reading.disk_size).minus(proven))

    def _begin_period(self, reading: Reading, unmeasured: Iterable[tuple[str, TreeSize]]) -> None:
        trees = {**reading.accounts.trees, **dict(unmeasured)}
        period = Period(reading.time_s, reading.free, reading.unwalked, reading.disk_size, trees)
        self.ledger.begin(period)
        self._room_ms = reading.time_ms

    def _add_baseline(self, reading: Reading) -> None:
        capacity = self._confirm(reading)
        clones = self._shared.list_clones()
        foreign_clones = Size(self._shared.measure_foreign())
        if not any(self._ceiling.size):  # All sandboxes have just been measured.
            self._ceiling = CapacityCeiling(capacity.minus(foreign_clones))
        self._update_ceiling(capacity, reading)
        usual = summarize(self._recent)
        if capacity.bytes == usual.capacity.bytes < reading.capacity.bytes:
            clones = usual.clones  # New clones may be the rise that is not confirmed yet.
        baseline = Baseline(
            capacity,
            free_bytes=reading.free.bytes,
            clones=clones,
            doubt=reading.capacity.minus(capacity),
            ceiling=self._ceiling.size,
            foreign_clones=foreign_clones,
        )
        self._recent.append(baseline)

    def _update_ceiling(self, capacity: Size, reading: Reading) -> None:
        outdated_since_ms = 0 if self.assumptions else reading.outdated_since_ms
        recent = reduce(Size.at_least, (baseline.capacity for baseline in self._recent), capacity)
        self._ceiling.record(recent, reading.time_ms, outdated_since_ms)

    def _measure_auditable(self) -> Size:
        """Return the capacity without the parts that users can inflate unnoticed by an audit."""
        capacities = (baseline.capacity.minus(baseline.foreign_clones) for baseline in self._recent)
        return reduce(Size.at_least, capacities, Size()).minus(self.assumed)

    def _compare(self, baseline: Baseline, reading: Reading) -> Size:
        """Update a baseline from a reading, and return what other programs have taken since."""
        if any(baseline.foreign_clones):  # Their partners may have been in an unmeasured tree.
            remaining = Size(self._shared.measure_foreign())
            baseline.foreign_clones = baseline.foreign_clones.at_most(remaining)
        unfreed_bytes = self._shared.measure_unfreed(baseline.clones)
        baseline.discount_clones(reading.capacity, unfreed_bytes, is_full=reading.is_full)
        baseline.error = baseline.error.at_least(self._shared.estimate_error())
        added_clones = Size(max(0, -unfreed_bytes))
        return baseline.size.plus(added_clones).minus(reading.capacity)

    def _confirm(self, reading: Reading) -> Size:
        """Return the capacity without a rise that may be from deleted files which still count."""
        rise = self._rise
        if rise is None:
            return reading.capacity
        confirmed = self.size
        if reading.accounts_ms >= rise.time_ms:
            freed_since = reading.free.minus(rise.free)
            lasting = rise.capacity.at_most(reading.capacity.minus(freed_since))
            confirmed = confirmed.at_least(lasting)
            self._rise = None
        return reading.capacity.at_most(confirmed)


def is_close(size: Size, reference: Size) -> bool:
    amounts = zip(size, reference, strict=True)
    return all(
        abs(amount - expected) <= NEGLIGIBLE_CHANGE * expected for amount, expected in amounts
    )

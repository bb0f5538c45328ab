"""Tells how much of a shortage other programs have caused, so that it costs no result.

The capacity of a disk is what its users hold, plus what is free. It falls when other programs
write, including the tasks of another agent on the same disk, but not when its own users do.
"""

from collections import deque
from collections.abc import Callable, Collection, Container, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from functools import reduce
from pathlib import Path
from typing import Final, NamedTuple

from msgspec import DecodeError, json

from trimast.agent.sandbox.collector.ceiling import CapacityCeiling
from trimast.agent.sandbox.collector.shared_blocks import Clones, SharedBlocks
from trimast.agent.sandbox.contents import Size, sum_sizes
from trimast.process.durable_files import replace_file

NOBODY: Final = ""
"""The account of all that has no known user. It is never restricted."""
READINGS_MAX: Final = 3
"""The highest of these counts, since a reading can miss a task that writes or has just exited."""
TOLERANCE: Final = 0.001
"""A smaller change of the capacity, as a fraction, is worth no measurement and no write."""
FOREIGN_SHARE_MAX: Final = 0.25
"""Users have filled a disk if their new data explains all but this part of the room that it had."""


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
        late_growth: All growth that later walks have found in such trees, since the agent started.
    """

    total: Size
    running: Mapping[str, Size]
    occupied: Mapping[str, Size]
    age_ms: int = 0
    may_be_too_low: bool = False
    cached: Size = Size()
    outdated_since_ms: int | None = None
    late_growth: Size = Size()


class Reading(NamedTuple):
    """The state of the disk at one moment.

    Attributes:
        has_room: Whether no result has to make way.
        is_full: Whether the agent has stopped accepting tasks.
        accounts_ms: The time of the oldest measurement in the capacity.
        lacks_sandboxes: Whether some that were just released have no size, not even an assumed one.
    """

    capacity: Size
    free: Size
    has_room: bool
    is_full: bool
    accounts: AccountSum
    time_ms: int
    accounts_ms: int
    lacks_sandboxes: bool = False


@dataclass(slots=True)
class _Baseline:
    """A reading of a disk that had room. The fields are a storage format.

    Attributes:
        error: The highest sampling error of the capacity since then.
        explained_bytes: The part of `SharedBlocks.measure_unfreed` that causes no loss.
        number: Its position among all baselines.
        doubt: The data that users may or may not have held at the time of the reading.
        ceiling: The capacity up to which that data counts; see `CapacityCeiling`.
        outdated_ms: The time of the reading, for as long as some accounts are older than that.
    """

    capacity: Size = field(default_factory=Size)
    error: Size = field(default_factory=Size)
    free_bytes: int = 0
    clones: Clones = field(default_factory=Clones)
    explained_bytes: int = 0
    number: int = 0
    doubt: Size = field(default_factory=Size)
    ceiling: Size = field(default_factory=Size)
    outdated_ms: int | None = None

    @property
    def size(self) -> Size:
        """The capacity with the benefit of the doubt, which spares results."""
        return self.capacity.plus(self.doubt).at_most(self.ceiling).at_least(self.capacity)

    def add_doubt(self, amount: Size) -> None:
        self.doubt = self.doubt.plus(amount)

    def lower(self, amount: Size) -> None:
        self.capacity = self.capacity.minus(amount)
        self.ceiling = self.ceiling.minus(amount)

    def copy_for_restart(self) -> "_Baseline":
        """Return a copy for a new process, which cannot tell how outdated trees have grown."""
        if self.outdated_ms is None:
            return replace(self)
        return replace(self, doubt=self.ceiling, outdated_ms=None)

    def discount_clones(self, reading: Reading, unfreed_bytes: int) -> None:
        """Lower the capacity of a full disk if deleted clones can explain most of its loss."""
        lost_bytes = self.size.minus(reading.capacity).bytes
        self.explained_bytes = max(self.explained_bytes, unfreed_bytes - lost_bytes)
        doubtful_bytes = max(0, unfreed_bytes - self.explained_bytes)
        if reading.is_full and lost_bytes - doubtful_bytes <= FOREIGN_SHARE_MAX * self.free_bytes:
            self.lower(Size(doubtful_bytes))
            self.explained_bytes += doubtful_bytes


class _Assumption(NamedTuple):
    """The size of an unmeasured tree in all readings after the baseline with a number.

    Attributes:
        made_s: The time of the assumption, on the wall clock that stamps files.
        was_outdated: Whether earlier baselines may lack a part of the tree as well.
    """

    size: Size
    after_number: int
    made_s: float
    was_outdated: bool


class _Snapshot(NamedTuple):
    """The storage format, with which a new process makes the corrections that were still due."""

    baselines: list[_Baseline]
    assumptions: dict[str, _Assumption]


class UsualCapacity:
    """The capacity that the disk had when it last had room. It outlasts restarts.

    A tree is identified by its path. See docs/decisions/0156-cleanup-beside-large-trees.md.

    Attributes:
        loss: How much of it other programs had taken at the last reading.
        assumed: What a reading must add for the trees that were passed to `assume`.
    """

    def __init__(self, path: Path, shared: SharedBlocks) -> None:
        self._shared = shared
        self._path = path
        self._recent = deque[_Baseline](maxlen=READINGS_MAX)
        self._saved = _Snapshot([], {})
        self._last: Reading | None = None
        self._rise: Reading | None = None
        self._peak_loss = Size()
        self._baseline_count = 0
        self._restored_count = 0
        self._assumptions: dict[str, _Assumption] = {}
        self._ceiling = CapacityCeiling(Size())
        self._late_growth = Size()
        self.assumed = Size()
        self.loss = Size()

    @property
    def is_saved(self) -> bool:
        if self._assumptions.keys() != self._saved.assumptions.keys():
            return False
        current = [baseline.copy_for_restart() for baseline in self._recent]
        saved = self._saved.baselines
        if self._count_earlier(current) != self._count_earlier(saved):
            return False
        return self._is_similar(_summarize(current), _summarize(saved))

    @property
    def size(self) -> Size:
        return _summarize(self._recent).capacity

    @property
    def assumed_count(self) -> int:
        return len(self._assumptions)

    def estimate_highest_loss(self) -> Size:
        """Return the loss plus its sampling error, so that no result is deleted for that error."""
        return self._add_error(self.loss)

    def preview_loss(self, reading: Reading) -> Size:
        """Return the most that is missing in a reading of incomplete accounts. Record nothing."""
        loss = Size()
        for baseline in self._recent:
            # The clones of an unmeasured tree are missing too, although they were not deleted.
            missing = self._compare(replace(baseline), reading._replace(is_full=False))
            loss = loss.at_least(missing)
        return self._add_error(loss)

    def find_assumed_s(self, tree: str) -> float | None:
        """Return the Unix time since which a tree has had an assumed size, if it has one."""
        assumption = self._assumptions.get(tree)
        return None if assumption is None else assumption.made_s

    def assume(self, estimates: Iterable[tuple[str, Size]], reading: Reading, now_s: float) -> None:
        """Give trees a size until `correcting`. The reading is the first that lacks them.

        An estimate counts only as far as it is missing, since a task may end by deleting files.
        """
        missing = self.size.minus(self.loss).minus(reading.capacity)
        was_outdated = any(baseline.outdated_ms is not None for baseline in self._recent)
        for tree, estimate in estimates:
            if tree in self._assumptions:
                continue
            size = estimate.at_most(missing)
            missing = missing.minus(size)
            self._assumptions[tree] = _Assumption(size, self._baseline_count, now_s, was_outdated)
            self.assumed = self.assumed.plus(size)

    @contextmanager
    def correcting(
        self, tree: str, measure_held: Callable[[], Size], changed: Size
    ) -> Iterator[None]:
        """Replace the assumed size of a tree, if any, with what the block adds to the accounts.

        Args:
            changed: The part of the tree that may be newer than the assumption.
        """
        assumption = self._assumptions.pop(tree, None)
        if assumption is None:
            yield
            return
        clones_before = [self._measure_added_clones(baseline.clones) for baseline in self._recent]
        held_before = measure_held()
        yield
        added = measure_held().plus(held_before, -1)
        unchanged = added.minus(changed).at_most(added)
        for baseline, before in zip(self._recent, clones_before, strict=True):
            if baseline.number > assumption.after_number:
                proven = unchanged
                if baseline.number <= self._restored_count:
                    # An earlier process may have counted a part of the tree, or clones of it.
                    proven = proven.at_most(assumption.size)
                # Each comparison adds these by itself.
                added_clones = self._measure_added_clones(baseline.clones).plus(before, -1)
                replaced = assumption.size.plus(added_clones)
                baseline.capacity = baseline.capacity.plus(proven).minus(replaced)
                baseline.add_doubt(added.at_least(assumption.size).minus(proven))
            elif assumption.was_outdated:
                baseline.add_doubt(added.minus(assumption.size))
        self.assumed = self.assumed.minus(assumption.size)
        self._rise = None

    def record_late_growth(self, reading: Reading) -> None:
        """Correct the baselines whose accounts were outdated, by what walks have found since."""
        accounts = reading.accounts
        found = accounts.late_growth.minus(self._late_growth)
        self._late_growth = accounts.late_growth
        since_ms = accounts.outdated_since_ms
        for baseline in self._recent:
            if baseline.outdated_ms is None:
                continue
            baseline.add_doubt(found)
            has_caught_up = since_ms is None or since_ms >= baseline.outdated_ms
            if has_caught_up and not reading.lacks_sandboxes:
                baseline.outdated_ms = None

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
        if self._rise is not None and reading.has_room:
            return True
        return self._last is None or not is_close(reading.capacity, self._last.capacity)

    def update(self, reading: Reading) -> None:
        """Record a reading."""
        self.record_rise(reading)
        if reading.has_room or not self._recent:
            self._add_baseline(reading)
        loss = Size()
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
        self.loss = loss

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

    def reset(self) -> None:
        """Make the next reading the usual capacity."""
        self._recent.clear()
        self._ceiling = CapacityCeiling(Size())

    def load(self, trees: Container[str]) -> None:
        """Read the file, if there is a valid one, given the trees to be measured. This blocks."""
        with suppress(OSError, DecodeError):
            self._saved = json.decode(self._path.read_bytes(), type=_Snapshot)
        baselines, assumptions = self._saved
        if not baselines:
            return
        self._recent.extend(map(replace, baselines))
        self._baseline_count = self._restored_count = baselines[-1].number
        self._ceiling = CapacityCeiling(baselines[-1].ceiling)
        self._assumptions = {tree: made for tree, made in assumptions.items() if tree in trees}
        self.assumed = sum_sizes(assumption.size for assumption in self._assumptions.values())

    def save(self) -> None:
        """Write the file, if the disk permits. This blocks, and must not overlap with a change."""
        baselines = [baseline.copy_for_restart() for baseline in self._recent]
        snapshot = _Snapshot(baselines, dict(self._assumptions))
        with suppress(OSError):
            draft = self._path.with_suffix(".new")
            replace_file(self._path, json.encode(snapshot), draft=draft, sync=True)
            self._saved = snapshot

    def _count_earlier(self, baselines: Iterable[_Baseline]) -> int:
        """Return how many baselines precede the newest assumption, if there is one."""
        newest = next(reversed(self._assumptions.values()), None)
        if newest is None:
            return 0
        return sum(baseline.number <= newest.after_number for baseline in baselines)

    def _is_similar(self, usual: _Baseline, saved: _Baseline) -> bool:
        changed_bytes = self._shared.measure_difference(usual.clones, saved.clones)
        if usual.clones.points:
            changed_bytes += abs(usual.explained_bytes - saved.explained_bytes)
            changed_bytes += abs(usual.free_bytes - saved.free_bytes)
        has_same_clones = changed_bytes <= TOLERANCE * usual.capacity.bytes
        return has_same_clones and is_close(usual.capacity, saved.capacity)

    def _add_error(self, loss: Size) -> Size:
        error = _summarize(self._recent).error
        # Without a loss, the error must not keep the agent full.
        error_max = Size(*(int(FOREIGN_SHARE_MAX * lost) for lost in loss))
        return loss.plus(error.at_most(error_max))

    def _add_baseline(self, reading: Reading) -> None:
        capacity = self._confirm(reading)
        clones = self._shared.list_clones()
        self._update_ceiling(capacity, clones, reading)
        usual = _summarize(self._recent)
        if capacity.bytes == usual.capacity.bytes < reading.capacity.bytes:
            clones = usual.clones  # New clones may be the rise that is not confirmed yet.
        self._baseline_count += 1
        baseline = _Baseline(
            capacity,
            free_bytes=reading.free.bytes,
            clones=clones,
            number=self._baseline_count,
            doubt=reading.capacity.minus(capacity),
            ceiling=self._ceiling.size,
        )
        if reading.accounts.outdated_since_ms is not None:
            baseline.outdated_ms = reading.time_ms
        self._recent.append(baseline)

    def _update_ceiling(self, capacity: Size, clones: Clones, reading: Reading) -> None:
        # Users can inflate a reading by cloning foreign files, or by emptying an assumed tree.
        foreign_clones = self._measure_added_clones(clones._replace(points=frozenset()))
        proven = reading.capacity.minus(foreign_clones).at_most(capacity).minus(self.assumed)
        outdated_since_ms = reading.accounts.outdated_since_ms
        if self._assumptions or reading.lacks_sandboxes:
            outdated_since_ms = 0
        recent = reduce(Size.at_least, (baseline.capacity for baseline in self._recent), capacity)
        retained = recent.at_most(self._ceiling.size)
        self._ceiling.record(proven.at_least(retained), reading.time_ms, outdated_since_ms)

    def _measure_added_clones(self, earlier: Clones) -> Size:
        return Size(max(0, -self._shared.measure_unfreed(earlier)))

    def _compare(self, baseline: _Baseline, reading: Reading) -> Size:
        """Update a baseline from a reading, and return what other programs have taken since."""
        unfreed_bytes = self._shared.measure_unfreed(baseline.clones)
        baseline.discount_clones(reading, unfreed_bytes)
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


def _summarize(baselines: Collection[_Baseline]) -> _Baseline:
    """Return one baseline that stands for several."""
    highest = max(baselines, key=lambda baseline: baseline.size, default=_Baseline())
    capacity = reduce(Size.at_least, (baseline.size for baseline in baselines), Size())
    return replace(highest, capacity=capacity, doubt=Size())


def is_close(size: Size, reference: Size) -> bool:
    amounts = zip(size, reference, strict=True)
    return all(abs(amount - expected) <= TOLERANCE * expected for amount, expected in amounts)

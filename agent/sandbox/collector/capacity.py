"""Tells how much of a shortage other programs have caused, so that it costs no result.

The capacity of a disk is what its users hold, plus what is free. It falls when other programs
write, including the tasks of another agent on the same disk, but not when its own users do.
"""

from collections import deque
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from functools import reduce
from pathlib import Path
from typing import Final, NamedTuple

from msgspec import DecodeError, json

from trimast.agent.sandbox.collector.shared_blocks import Clones, SharedBlocks
from trimast.agent.sandbox.contents import Size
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
    """

    total: Size
    running: Mapping[str, Size]
    occupied: Mapping[str, Size]
    age_ms: int = 0
    may_be_too_low: bool = False
    cached: Size = Size()


class Reading(NamedTuple):
    """The state of the disk at one moment.

    Attributes:
        has_room: Whether no result has to make way.
        is_full: Whether the agent has stopped accepting tasks.
        accounts_ms: The time of the oldest measurement in the capacity.
    """

    capacity: Size
    free: Size
    has_room: bool
    is_full: bool
    accounts: AccountSum
    time_ms: int
    accounts_ms: int


@dataclass(slots=True)
class _Baseline:
    """A reading of a disk that had room. The fields are a storage format.

    Attributes:
        error: The highest sampling error of the capacity since then.
        explained_bytes: The part of `SharedBlocks.measure_unfreed` that causes no loss.
        number: Its position among the baselines since the agent started, or 0 for an older one.
    """

    capacity: Size = field(default_factory=Size)
    error: Size = field(default_factory=Size)
    free_bytes: int = 0
    clones: Clones = field(default_factory=Clones)
    explained_bytes: int = 0
    number: int = 0

    def discount_clones(self, reading: Reading, unfreed_bytes: int) -> None:
        """Lower the capacity of a full disk if deleted clones can explain most of its loss."""
        lost_bytes = self.capacity.minus(reading.capacity).bytes
        self.explained_bytes = max(self.explained_bytes, unfreed_bytes - lost_bytes)
        doubtful_bytes = max(0, unfreed_bytes - self.explained_bytes)
        if reading.is_full and lost_bytes - doubtful_bytes <= FOREIGN_SHARE_MAX * self.free_bytes:
            self.capacity = self.capacity.minus(Size(doubtful_bytes))
            self.explained_bytes += doubtful_bytes


@dataclass(slots=True)
class _Margin:
    """The fall of the capacity beyond the estimates of trees whose walks overlap.

    Attributes:
        lent: The part that changed trees have taken, although it may be in an unchanged one.
    """

    left: Size
    lent: Size = field(default_factory=Size)

    def take(self, error: Size, *, has_changed: bool) -> Size:
        """Return how much of the error in the assumed size of a tree corrects the baselines."""
        uncovered = error.minus(self.left)
        covered = error.at_least(Size()).minus(uncovered)
        self.left = self.left.minus(covered)
        if has_changed:  # The tree may have taken space that the baselines saw free.
            self.lent = self.lent.plus(covered)
            return error.plus(uncovered, -1)
        repaid = uncovered.at_most(self.lent)
        self.lent = self.lent.minus(repaid)
        return error.plus(repaid, -1)


class _Assumption(NamedTuple):
    """The size of an unmeasured tree in all readings after the baseline with a number.

    Attributes:
        made_s: The time of the assumption, on the wall clock that stamps files.
    """

    size: Size
    after_number: int
    made_s: float


class UsualCapacity:
    """The capacity that the disk had when it last had room. It outlasts restarts.

    Attributes:
        loss: How much of it other programs had taken at the last reading.
        assumed: What a reading must add for the trees that were passed to `assume`.
    """

    def __init__(self, path: Path, shared: SharedBlocks) -> None:
        self._shared = shared
        self._path = path
        self._recent = deque[_Baseline](maxlen=READINGS_MAX)
        self._saved = _Baseline()
        self._last: Reading | None = None
        self._rise: Reading | None = None
        self._peak_loss = Size()
        self._baseline_count = 0
        self._assumptions: dict[Hashable, _Assumption] = {}
        self._margin = _Margin(Size())
        self.assumed = Size()
        self.loss = Size()

    @property
    def is_saved(self) -> bool:
        usual = self._summarize_for_restart()
        changed_bytes = self._shared.measure_difference(usual.clones, self._saved.clones)
        if usual.clones.points:
            changed_bytes += abs(usual.explained_bytes - self._saved.explained_bytes)
            changed_bytes += abs(usual.free_bytes - self._saved.free_bytes)
        has_same_clones = changed_bytes <= TOLERANCE * usual.capacity.bytes
        return has_same_clones and is_close(usual.capacity, self._saved.capacity)

    @property
    def size(self) -> Size:
        return reduce(Size.at_least, (baseline.capacity for baseline in self._recent), Size())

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

    def is_assumed(self, tree: Hashable) -> bool:
        return tree in self._assumptions

    def assume(
        self, estimates: Iterable[tuple[Hashable, Size]], reading: Reading, now_s: float
    ) -> None:
        """Give trees a size until `correcting`. The reading is the first that lacks them.

        An estimate counts only as far as it is missing, since a task may end by deleting files.
        """
        missing = self.size.minus(self.loss).minus(reading.capacity)
        if not self._assumptions:
            self._margin = _Margin(Size())
        for tree, estimate in estimates:
            size = estimate.at_most(missing)
            missing = missing.minus(size)
            self._assumptions[tree] = _Assumption(size, self._baseline_count, now_s)
            self.assumed = self.assumed.plus(size)
            # An earlier reading may have lacked this tree already.
            self._margin.left = self._margin.left.minus(size)
        self._margin.left = self._margin.left.at_least(missing)

    @contextmanager
    def correcting(
        self, tree: Hashable, measure_held: Callable[[], Size], changed_s: float = 0.0
    ) -> Iterator[None]:
        """Replace the assumed size of a tree, if any, with what the block adds to the accounts.

        Args:
            changed_s: The time of its last change. If that precedes the assumption, all baselines
                since then have the same error.
        """
        assumption = self._assumptions.pop(tree, None)
        if assumption is None:
            yield
            return
        last_unaffected = assumption.after_number
        affected = [baseline for baseline in self._recent if baseline.number > last_unaffected]
        clones_before = [self._measure_added_clones(baseline) for baseline in affected]
        held_before = measure_held().plus(assumption.size)
        yield
        error = measure_held().plus(held_before, -1)
        error = self._margin.take(error, has_changed=changed_s >= assumption.made_s)
        for baseline, before in zip(affected, clones_before, strict=True):
            # Each comparison adds these by itself.
            added_clones = self._measure_added_clones(baseline).plus(before, -1)
            baseline.capacity = baseline.capacity.plus(error).minus(added_clones)
        self.assumed = self.assumed.minus(assumption.size)
        self._rise = None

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
            baseline.capacity = baseline.capacity.minus(amount)

    def reset(self) -> None:
        """Make the next reading the usual capacity."""
        self._recent.clear()

    def load(self) -> None:
        """Read the file, if there is a valid one. This blocks."""
        with suppress(OSError, DecodeError):
            self._saved = json.decode(self._path.read_bytes(), type=_Baseline)
            self._recent.append(replace(self._saved, number=0))

    def save(self) -> None:
        """Write the file, if the disk permits. This blocks, and must not overlap with a change."""
        usual = self._summarize_for_restart()
        with suppress(OSError):
            draft = self._path.with_suffix(".new")
            replace_file(self._path, json.encode(usual), draft=draft, sync=True)
            self._saved = usual

    def _add_error(self, loss: Size) -> Size:
        error = self._summarize().error
        # Without a loss, the error must not keep the agent full.
        error_max = Size(*(int(FOREIGN_SHARE_MAX * lost) for lost in loss))
        return loss.plus(error.at_most(error_max))

    def _add_baseline(self, reading: Reading) -> None:
        capacity = self._confirm(reading)
        clones = self._shared.list_clones()
        usual = self._summarize()
        if capacity.bytes == usual.capacity.bytes < reading.capacity.bytes:
            clones = usual.clones  # New clones may be the rise that is not confirmed yet.
        self._baseline_count += 1
        self._recent.append(
            _Baseline(
                capacity, free_bytes=reading.free.bytes, clones=clones, number=self._baseline_count
            )
        )

    def _measure_added_clones(self, baseline: _Baseline) -> Size:
        return Size(max(0, -self._shared.measure_unfreed(baseline.clones)))

    def _compare(self, baseline: _Baseline, reading: Reading) -> Size:
        """Update a baseline from a reading, and return what other programs have taken since."""
        unfreed_bytes = self._shared.measure_unfreed(baseline.clones)
        baseline.discount_clones(reading, unfreed_bytes)
        baseline.error = baseline.error.at_least(self._shared.estimate_error())
        added_clones = Size(max(0, -unfreed_bytes))
        return baseline.capacity.plus(added_clones).minus(reading.capacity)

    def _summarize(self) -> _Baseline:
        """Return one baseline that stands for the recent ones."""
        highest = max(self._recent, key=lambda baseline: baseline.capacity, default=_Baseline())
        return replace(highest, capacity=self.size)

    def _summarize_for_restart(self) -> _Baseline:
        """Return `_summarize` with the likely corrections, which a new process could not make."""
        usual = self._summarize()
        if not self._assumptions:
            return usual
        # Files that are deleted from an assumed tree count twice, so only a larger rise is certain.
        ceiling = usual.capacity.minus(self.assumed).at_least(self._saved.capacity)
        likely = usual.capacity.plus(self._margin.left)
        return replace(usual, capacity=likely.at_most(ceiling))

    def _confirm(self, reading: Reading) -> Size:
        """Return the capacity without a rise that may be from deleted files which still count."""
        rise = self._rise
        if rise is None:
            return reading.capacity
        ceiling = self.size
        if reading.accounts_ms >= rise.time_ms:
            freed_since = reading.free.minus(rise.free)
            ceiling = ceiling.at_least(rise.capacity.at_most(reading.capacity.minus(freed_since)))
            self._rise = None
        return reading.capacity.at_most(ceiling)


def is_close(size: Size, reference: Size) -> bool:
    amounts = zip(size, reference, strict=True)
    return all(abs(amount - expected) <= TOLERANCE * expected for amount, expected in amounts)

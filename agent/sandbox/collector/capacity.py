"""Tells how much of a shortage other programs have caused, so that it costs no result.

The capacity of a disk is what its users hold, plus what is free. It falls when other programs
write, including the tasks of another agent on the same disk, but not when its own users do.
"""

from collections import deque
from collections.abc import Callable, Container, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import reduce
from pathlib import Path
from typing import Final, NamedTuple

from msgspec import DecodeError, json

from trimast.agent.sandbox.collector.baseline import FOREIGN_SHARE_MAX, Baseline, summarize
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
        lacks_sandboxes: Whether some are being deleted, or do not even have an assumed size yet.
    """

    capacity: Size
    free: Size
    has_room: bool
    is_full: bool
    accounts: AccountSum
    time_ms: int
    accounts_ms: int
    lacks_sandboxes: bool = False


class _Assumption(NamedTuple):
    """The size of an unmeasured tree in all readings after the baseline with a number.

    Attributes:
        made_s, made_ms: Its time on the wall clock that stamps files, and on that of readings.
        was_outdated: Whether earlier baselines may lack a part of the tree as well.
    """

    size: Size
    after_number: int
    made_s: float
    made_ms: int
    was_outdated: bool


class _Snapshot(NamedTuple):
    """The storage format, with which a new process makes the corrections that were still due."""

    baselines: list[Baseline]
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
        self._recent = deque[Baseline](maxlen=READINGS_MAX)
        self._saved = _Snapshot([], {})
        self._last: Reading | None = None
        self._rise: Reading | None = None
        self._peak_loss = Size()
        self._baseline_count = 0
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
            self._assumptions[tree] = _Assumption(
                size, self._baseline_count, now_s, reading.time_ms, was_outdated
            )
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
                if baseline.accounts_ms is None or baseline.accounts_ms < assumption.made_ms:
                    # The tree may have taken the space of deleted files that still counted.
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
        self.backdate(accounts.late_growth.minus(self._late_growth))
        self._late_growth = accounts.late_growth
        since_ms = accounts.outdated_since_ms
        for baseline in self._recent:
            if baseline.outdated_ms is None:
                continue
            has_caught_up = since_ms is None or since_ms >= baseline.outdated_ms
            if has_caught_up and not reading.lacks_sandboxes:
                baseline.outdated_ms = None

    def backdate(self, growth: Size) -> None:
        """Allow that the growth of an outdated tree has preceded the baselines."""
        for baseline in self._recent:
            if baseline.outdated_ms is not None:
                baseline.add_doubt(growth)

    def begin_audit(self) -> None:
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
        self._ceiling.finish_audit(self._measure_auditable().minus(skipped))
        for baseline in self._recent:
            if not baseline.is_restored:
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

    def load(self, trees: Container[str]) -> None:
        """Read the file, if there is a valid one, given the trees to be measured. This blocks."""
        with suppress(OSError, DecodeError):
            self._saved = json.decode(self._path.read_bytes(), type=_Snapshot)
        baselines, assumptions = self._saved
        if not baselines:
            return
        self._recent.extend(map(replace, baselines))
        self._baseline_count = baselines[-1].number
        self._ceiling = CapacityCeiling(baselines[-1].ceiling)
        self._assumptions = {
            tree: assumption._replace(made_ms=0)
            for tree, assumption in assumptions.items()
            if tree in trees
        }
        self.assumed = sum_sizes(assumption.size for assumption in self._assumptions.values())

    def save(self) -> None:
        """Write the file, if the disk permits. This blocks, and must not overlap with a change."""
        baselines = [baseline.copy_for_restart() for baseline in self._recent]
        snapshot = _Snapshot(baselines, dict(self._assumptions))
        with suppress(OSError):
            draft = self._path.with_suffix(".new")
            replace_file(self._path, json.encode(snapshot), draft=draft, sync=True)
            self._saved = snapshot

    def _count_earlier(self, baselines: Iterable[Baseline]) -> int:
        """Return how many baselines precede the newest assumption, if there is one."""
        newest = next(reversed(self._assumptions.values()), None)
        if newest is None:
            return 0
        return sum(baseline.number <= newest.after_number for baseline in baselines)

    def _is_similar(self, usual: Baseline, saved: Baseline) -> bool:
        changed_bytes = self._shared.measure_difference(usual.clones, saved.clones)
        if usual.clones.points:
            changed_bytes += abs(usual.explained_bytes - saved.explained_bytes)
            changed_bytes += abs(usual.free_bytes - saved.free_bytes)
        has_same_clones = changed_bytes <= TOLERANCE * usual.capacity.bytes
        return has_same_clones and is_close(usual.capacity, saved.capacity)

    def _add_error(self, loss: Size) -> Size:
        error = summarize(self._recent).error
        # Without a loss, the error must not keep the agent full.
        error_max = Size(*(int(FOREIGN_SHARE_MAX * lost) for lost in loss))
        return loss.plus(error.at_most(error_max))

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
        self._baseline_count += 1
        baseline = Baseline(
            capacity,
            free_bytes=reading.free.bytes,
            clones=clones,
            number=self._baseline_count,
            doubt=reading.capacity.minus(capacity),
            ceiling=self._ceiling.size,
            foreign_clones=foreign_clones,
        )
        if reading.accounts.outdated_since_ms is None:
            baseline.accounts_ms = reading.accounts_ms
        else:
            baseline.outdated_ms = reading.time_ms
        self._recent.append(baseline)

    def _update_ceiling(self, capacity: Size, reading: Reading) -> None:
        outdated_since_ms = reading.accounts.outdated_since_ms
        if self._assumptions or reading.lacks_sandboxes:
            outdated_since_ms = 0
        recent = reduce(Size.at_least, (baseline.capacity for baseline in self._recent), capacity)
        self._ceiling.record(recent, reading.time_ms, outdated_since_ms)

    def _measure_auditable(self) -> Size:
        """Return the capacity without the parts that users can inflate unnoticed by an audit."""
        capacities = (
            baseline.capacity.minus(baseline.foreign_clones)
            for baseline in self._recent
            if not baseline.is_restored
        )
        return reduce(Size.at_least, capacities, Size()).minus(self.assumed)

    def _measure_added_clones(self, earlier: Clones) -> Size:
        return Size(max(0, -self._shared.measure_unfreed(earlier)))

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
    return all(abs(amount - expected) <= TOLERANCE * expected for amount, expected in amounts)

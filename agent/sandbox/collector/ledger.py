"""Records what users have added since the disk last had room. It reads no clock and no disk.

Only that can cost a result. Unlike the usual capacity, it needs no trust in the total of the
accounts, since the files that walks find are the evidence.
"""

import math
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from enum import Enum, auto
from itertools import filterfalse
from typing import NamedTuple

from trimast.agent.sandbox.collector.external_blocks import ExternalBlocks
from trimast.agent.sandbox.contents import Size
from trimast.agent.sandbox.footprints import Footprint
from trimast.agent.sandbox.recent_files import RecentFiles


class TreeKind(Enum):
    """The type of a directory tree, which determines how its shared blocks are classified."""

    NEW_SANDBOX = auto()
    """The sandbox of a running task, or a finished sandbox at its first measurement."""
    OLD_SANDBOX = auto()
    LASTING = auto()
    """A volume, a cache, an environment, or the layer of a container."""


class TreeSize(NamedTuple):
    """The size of a directory tree in the accounts. The fields are a storage format.

    Attributes:
        shared: The part that is in clones and hard links.
        is_outdated: Whether the tree may have had another size when the period began.
        added: The part that has arrived during the period.
    """

    size: Size = Size()
    shared: Size = Size()
    is_outdated: bool = False
    added: Size = Size()

    @property
    def added_shared(self) -> Size:
        return self.added.at_most(self.shared)


@dataclass(slots=True)
class Period:
    """The time since the last reading with room. The fields are a storage format.

    Attributes:
        began_s: The Unix time of that reading.
        room: What was free then, plus the older sandboxes that have made way since.
        unwalked: What users then held outside all trees, such as images and checkpoints.
        disk_size: The total room that the disk then reported.
        trees: By path. Finished sandboxes are listed only once a walk has found a change.
        added, added_shared: The sums for all trees.
        unwritten: The part of `added_shared` that has taken no space.
        settled: The room that has stayed unexplained during a whole round of walks.
        settled_shared: The part of `settled` that users may have cloned or linked afterwards.
        disputed_points: The sample points of external data that has been counted as written.
    """

    began_s: float
    room: Size
    unwalked: Size
    disk_size: Size
    trees: dict[str, TreeSize]
    added: Size = field(default_factory=Size)
    added_shared: Size = field(default_factory=Size)
    unwritten: Size = field(default_factory=Size)
    settled: Size = field(default_factory=Size)
    settled_shared: Size = field(default_factory=Size)
    disputed_points: frozenset[int] = frozenset()

    @property
    def written(self) -> Size:
        return self.added.minus(self.unwritten)

    @property
    def written_shared(self) -> Size:
        return self.added_shared.minus(self.unwritten)

    def discount_shared(self, amount_max: Size) -> Size:
        """Count a part of the shared data as unwritten, and return that part."""
        amount = amount_max.at_most(self.written_shared)
        self.unwritten = self.unwritten.plus(amount)
        return amount

    def record_older_shared(self, amount: Size) -> None:
        """Record that users have cloned or linked this much data that was already on the disk."""
        self.settled_shared = self.settled_shared.plus(amount).at_most(self.settled)

    def record_change(self, before: TreeSize, after: TreeSize) -> None:
        self.added = self.added.plus(after.added).minus(before.added)
        self.added_shared = self.added_shared.plus(after.added_shared).minus(before.added_shared)
        # Whichever clone is deleted, the remaining ones keep the blocks that were written.
        self.unwritten = self.unwritten.minus(before.added_shared.minus(after.added_shared))


class GrowthLedger:
    """Receives the result of each walk, from both the accounts and the garbage collector.

    Attributes:
        period: None before the first reading.
        unsaved: By about how much the period differs from its last snapshot.
    """

    def __init__(self, external: ExternalBlocks) -> None:
        self._external = external
        self._shared = external.shared
        self.period: Period | None = None
        self.unsaved = Size()
        self._late_growth = Size()
        self._new_shared = Size()
        """The clones and hard links that walks have found since the last `record_free`."""
        self._new_distinct = Size()
        """The deduplicated size of the files in `_new_shared` that no tree had shared before."""
        self._new_points: set[int] = set()
        self._written_shared_max = Size()
        """The most that `Period.written_shared` can reach without further distinct data."""
        self._round_began_ms = 0
        self._unexplained_min = Size()
        """The least result of `measure_unexplained` in the present round of walks."""

    def read_began_s(self) -> float:
        """Return the Unix time from which files are new. Any thread may call this."""
        period = self.period
        return math.inf if period is None else period.began_s

    def begin(self, period: Period) -> None:
        if previous := self.period:
            self.unsaved = self.unsaved.plus(_measure_distance(period.room, previous.room))
        self.period = period
        self._forget_new_shared()
        self._written_shared_max = period.written_shared.plus(self._shared.tolerance)
        self._unexplained_min = period.settled

    def take_snapshot(self) -> Period | None:
        self.unsaved = Size()
        period = self.period
        if period is None:
            return None
        snapshot = replace(period, trees=dict(period.trees))
        # After a restart, no walk would report these again.
        snapshot.discount_shared(self._new_shared)
        snapshot.record_older_shared(self._new_distinct)
        return snapshot

    def record_walk(
        self,
        path: str,
        size: Size,
        footprint: Footprint,
        recent: RecentFiles,
        *,
        default: TreeSize,
        kind: TreeKind,
    ) -> None:
        """Record the new size of a tree, before `SharedBlocks` receives its footprint.

        Args:
            default: Its earlier size, if the period does not list it.
        """
        self._record_growth(path, size, footprint, recent, default)
        # This comes last, since data that is known to be external never counts as new.
        if kind is TreeKind.NEW_SANDBOX:
            self._external.record_sandbox(footprint)
        elif kind is TreeKind.LASTING:
            self._external.record_lasting(footprint)

    def record_free(self, free: Size, unwalked: Size, now_ms: int, walked_ms: int) -> None:
        """Record a reading of the disk.

        Args:
            walked_ms: Walks have found all that was written before this time.
        """
        if period := self.period:
            self._charge_new_shared(period, free, unwalked)
            self._settle(period, self.measure_unexplained(free, unwalked), now_ms, walked_ms)

    def record_deletion(self, path: str, freed: Size) -> None:
        """Record that the agent deletes a tree, which certainly frees the given amount."""
        if period := self.period:
            tree = period.trees.pop(path, TreeSize())
            period.record_change(tree, TreeSize())
            period.room = period.room.plus(freed.minus(tree.added))
            self.unsaved = self.unsaved.plus(freed.at_least(tree.added))

    def remove_missing(self, exists: Callable[[str], bool]) -> None:
        """Remove the trees that were deleted after the snapshot, since no walk will report them."""
        paths = list(self.period.trees) if self.period else []
        for path in filterfalse(exists, paths):
            self.record_deletion(path, freed=Size())

    def lower(self, amount: Size) -> None:
        if period := self.period:
            period.room = period.room.minus(amount)

    def take_late_growth(self) -> Size:
        """Return the growth that was found since the last call, and may predate the period."""
        growth = self._late_growth
        self._late_growth = Size()
        return growth

    def measure_unexplained(self, free: Size, unwalked: Size) -> Size:
        """Return how much of the room has gone to anything but the new data of users."""
        period = self.period
        if period is None:
            return Size()
        added = period.written.plus(unwalked.minus(period.unwalked))
        return period.room.minus(free).minus(added)

    def measure_disputed(self, *, is_full: bool) -> Size:
        """Return the written data that other programs may have written, and that costs no result.

        Tasks can make their own files look like that, so a full agent disputes nothing.
        """
        period = self.period
        if period is None or is_full:
            return Size()
        return self._shared.measure_points(period.disputed_points).at_most(period.written_shared)

    def _record_growth(
        self, path: str, size: Size, footprint: Footprint, recent: RecentFiles, default: TreeSize
    ) -> None:
        period = self.period
        if period is None:
            return
        if recent.since_s != period.began_s:  # The walk has ended before the period began.
            recent = RecentFiles(period.began_s, is_complete=False)
        found = TreeSize(size, footprint.shared_size)
        before = period.trees.get(path, default)
        added = _measure_added(before, found, recent)
        if before.is_outdated:
            self._late_growth = self._late_growth.plus(found.size.minus(before.size))
        is_outdated = before.is_outdated and not recent.is_complete
        after = found._replace(is_outdated=is_outdated, added=added)
        if any(added) or path in period.trees:
            period.trees[path] = after
        period.record_change(before, after)
        increase = added.minus(before.added)
        self.unsaved = self.unsaved.plus(increase)
        new_shared = after.added_shared.minus(before.added_shared)
        if any(new_shared):
            self._new_shared = self._new_shared.plus(new_shared.at_most(increase))
            points = self._external.find_newly_shared(footprint)
            self._new_points |= points
            distinct = self._shared.measure_points(points).plus(Size(footprint.unsampled_bytes))
            self._new_distinct = self._new_distinct.plus(distinct)
            # Beside older clones, `added_shared` also covers new files that are private.
            private = size.minus(found.shared).at_most(increase)
            private_counted_as_shared = private.minus(increase.minus(new_shared))
            self._written_shared_max = self._written_shared_max.plus(private_counted_as_shared)

    def _charge_new_shared(self, period: Period, free: Size, unwalked: Size) -> None:
        """Count new clones and hard links only as far as room has recently gone missing.

        No walk can tell several clones of another program's file from a new file with its clones.
        """
        doubtful = period.discount_shared(self._new_shared)
        recently_missing = self.measure_unexplained(free, unwalked).minus(period.settled)
        # Further clones of known data cannot be the cause, however much is missing.
        limit = self._written_shared_max.plus(self._new_distinct).at_least(period.written_shared)
        written = doubtful.at_most(recently_missing).at_most(limit.minus(period.written_shared))
        period.unwritten = period.unwritten.minus(written)
        with_sampling_error = period.written_shared.plus(self._shared.tolerance)
        self._written_shared_max = limit.at_most(with_sampling_error)
        if written != doubtful:
            period.record_older_shared(self._new_distinct.minus(written))
        disputed = self._shared.choose_points(self._external.find_among(self._new_points), written)
        still_disputed = self._external.find_among(period.disputed_points)
        period.disputed_points = frozenset([*still_disputed, *disputed])
        self.unsaved = self.unsaved.plus(doubtful)
        self._forget_new_shared()

    def _forget_new_shared(self) -> None:
        self._new_shared = Size()
        self._new_distinct = Size()
        self._new_points.clear()

    def _settle(self, period: Period, unexplained: Size, now_ms: int, walked_ms: int) -> None:
        self._unexplained_min = self._unexplained_min.at_most(unexplained)
        settled = period.settled.at_most(unexplained)
        if walked_ms > self._round_began_ms:
            settled = self._unexplained_min
            self._unexplained_min = unexplained
            self._round_began_ms = now_ms
        self.unsaved = self.unsaved.plus(_measure_distance(settled, period.settled))
        period.settled = settled


def _measure_distance(first: Size, second: Size) -> Size:
    return first.minus(second).plus(second.minus(first))


def _measure_added(before: TreeSize, found: TreeSize, recent: RecentFiles) -> Size:
    growth = found.size.plus(before.size, -1)
    # Deleting or overwriting a shared file frees nothing, and so must not offset new data.
    unshared = before.shared.minus(found.shared)
    net = before.added.plus(growth)
    added = net.plus(unshared).at_most(recent.changed)
    if not before.is_outdated:  # A long write is stamped with the time at which it began.
        added = added.at_least(net)
    # New files count in full, since the files that they replace may have been deleted earlier.
    return added.at_least(recent.created).at_most(found.size)

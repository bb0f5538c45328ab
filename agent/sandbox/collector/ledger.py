"""Records what users have added since the disk last had room. It reads no clock and no disk.

Only that can cost a result. Unlike the usual capacity, it needs no trust in the total of the
accounts, since the files that walks find are the evidence.
"""

import math
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from itertools import filterfalse
from typing import NamedTuple

from trimast.agent.sandbox.contents import Size
from trimast.agent.sandbox.recent_files import RecentFiles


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
    """

    began_s: float
    room: Size
    unwalked: Size
    disk_size: Size
    trees: dict[str, TreeSize]
    added: Size = field(default_factory=Size)
    added_shared: Size = field(default_factory=Size)

    def put_tree(self, path: str, tree: TreeSize) -> None:
        self.pop_tree(path)
        self.trees[path] = tree
        self.added = self.added.plus(tree.added)
        self.added_shared = self.added_shared.plus(tree.added_shared)

    def pop_tree(self, path: str) -> TreeSize:
        tree = self.trees.pop(path, TreeSize())
        self.added = self.added.minus(tree.added)
        self.added_shared = self.added_shared.minus(tree.added_shared)
        return tree


class GrowthLedger:
    """Receives the result of each walk, from both the accounts and the garbage collector.

    Attributes:
        period: None before the first reading.
        unsaved: By about how much the period differs from its last snapshot.
    """

    def __init__(self) -> None:
        self.period: Period | None = None
        self.unsaved = Size()
        self._late_growth = Size()

    def read_began_s(self) -> float:
        """Return the Unix time from which files are new. Any thread may call this."""
        period = self.period
        return math.inf if period is None else period.began_s

    def begin(self, period: Period) -> None:
        if previous := self.period:
            change = period.room.minus(previous.room).plus(previous.room.minus(period.room))
            self.unsaved = self.unsaved.plus(change)
        self.period = period

    def take_snapshot(self) -> Period | None:
        self.unsaved = Size()
        return self.period and replace(self.period, trees=dict(self.period.trees))

    def record_walk(
        self, path: str, found: TreeSize, recent: RecentFiles, *, default: TreeSize
    ) -> None:
        """Record the new size of a tree.

        Args:
            default: Its earlier size, if the period does not list it.
        """
        period = self.period
        if period is None:
            return
        if recent.since_s != period.began_s:  # The walk has ended before the period began.
            recent = RecentFiles(period.began_s, is_complete=False)
        before = period.trees.get(path, default)
        added = _measure_added(before, found, recent)
        if before.is_outdated:
            self._late_growth = self._late_growth.plus(found.size.minus(before.size))
        if any(added) or path in period.trees:
            is_outdated = before.is_outdated and not recent.is_complete
            period.put_tree(path, found._replace(is_outdated=is_outdated, added=added))
        self.unsaved = self.unsaved.plus(added.minus(before.added))

    def record_deletion(self, path: str, freed: Size) -> None:
        """Record that the agent deletes a tree, which certainly frees the given amount."""
        if period := self.period:
            added = period.pop_tree(path).added
            period.room = period.room.plus(freed.minus(added))
            self.unsaved = self.unsaved.plus(freed.at_least(added))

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
        added = period.added.plus(unwalked.minus(period.unwalked))
        return period.room.minus(free).minus(added)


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

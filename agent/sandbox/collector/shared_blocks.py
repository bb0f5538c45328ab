"""Tells by how much clones and hard links inflate the accounts. It reads no clock and no disk."""

import math
from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping
from dataclasses import replace
from functools import partial
from itertools import filterfalse, islice
from typing import Final, NamedTuple, TypeVar

from trimast.agent.sandbox.contents import Size
from trimast.agent.sandbox.footprints import (
    NO_FOOTPRINT,
    Footprint,
    Grid,
    PackedPoints,
    Sample,
    TreeId,
    merge_points,
)
from trimast.model.units import MIB

PACKED_BYTES_MAX: Final = 12 * MIB
"""Beyond this much memory, further trees omit the shared points that already occur twice."""
RETRIMMED_PER_READING: Final = 2
"""This many of those are added again at each reading, since their partners may be gone."""
TOLERATED_POINTS: Final = 32
"""`SharedBlocks.tolerance` is this many strides, which is a thousandth of the disk."""

T = TypeVar("T")


class Clones(NamedTuple):
    """All that may have been cloned or linked at one moment. The fields are a storage format.

    Attributes:
        grid_id: Identifies the grid of the points, which changes with the size of the disk.
    """

    points: frozenset[int] = frozenset()
    unsampled_bytes: int = 0
    grid_id: int = 0


class _Space:
    """How often each point of one address space occurs in all trees.

    Attributes:
        shared: Counts above 2 can be too low, since they make no difference.
    """

    def __init__(self, stride: int) -> None:
        self.private: Final = Counter[int]()
        self.shared: Final = Counter[int]()
        self._tree_counts = Counter[PackedPoints]()
        self._stride = stride
        self._counted = 0
        self._private_count = 0
        self._unmatched: frozenset[int] | None = None

    def replace(self, old: Sample, new: Sample) -> None:
        if old != new:
            self._unmatched = None
            _subtract(self.private, old.private)
            self.private.update(new.private)
            self._replace_shared(old.shared, new.shared)
            self._counted += new.counted - old.counted
            self._private_count += len(new.private) - len(old.private)

    def trim(self, sample: Sample) -> Sample:
        """Return a sample without the shared points that would not change any result now."""
        needed = (point for point in sample.shared if self.shared[point] <= 1)
        return sample._replace(shared=PackedPoints.pack(needed))

    def find_unmatched(self) -> frozenset[int]:
        """Return the points that are shared only with files outside all trees."""
        if self._unmatched is None:
            single = (point for point, count in self.shared.items() if count == 1)
            self._unmatched = frozenset(point for point in single if point not in self.private)
        return self._unmatched

    def find_newly_shared(self, sample: Sample) -> list[int]:
        if sample.shared in self._tree_counts:
            return []
        return [point for point in sample.shared if point not in self.shared]

    def find_missing(self, points: Iterable[int]) -> list[int]:
        return [point for point in points if point not in self.shared and point not in self.private]

    def measure_reused(self, sample: Sample) -> int:
        """Return how much of what was private to a tree has appeared in others since."""
        count = sum(self.private[point] > 1 or point in self.shared for point in sample.private)
        return count * self._stride

    def measure_moved(self) -> int:
        """Return how much is private to several trees, because it has moved between them."""
        return (self._private_count - len(self.private)) * self._stride

    def measure_excess(self) -> int:
        # A tree that was measured before its file became shared has already counted that file.
        distinct = len(self.shared) - len(self.shared.keys() & self.private.keys())
        return self._counted - distinct * self._stride

    def estimate_error(self) -> int:
        """Return three standard deviations for small files, which are the worst case."""
        points = len(self.shared) + min(1, self._counted / self._stride)
        points += self._private_count - len(self.private)
        return int(3 * math.sqrt(points) * self._stride)

    def _replace_shared(self, old: PackedPoints, new: PackedPoints) -> None:
        # The instances of an array have the same clones, so only two of them are unpacked.
        if new.gaps:
            if self._tree_counts[new] <= 1:
                self.shared.update(new)
            self._tree_counts[new] += 1
        if old.gaps:
            _subtract(self._tree_counts, [old])
            if self._tree_counts[old] <= 1:
                _subtract(self.shared, old)


class _Spaces:
    """The three address spaces of some trees."""

    def __init__(self, stride: Size) -> None:
        self.blocks: Final = _Space(stride.bytes)
        self.contents: Final = _Space(stride.bytes)
        self.inodes: Final = _Space(stride.files)
        self.tree_count = 0
        self.unsampled_bytes = 0
        self._excess: Size | None = None
        self._shared: frozenset[int] | None = None

    def replace(self, old: Footprint, new: Footprint) -> None:
        self.blocks.replace(old.blocks, new.blocks)
        self.contents.replace(old.contents, new.contents)
        self.inodes.replace(old.inodes, new.inodes)
        self.tree_count += (new != NO_FOOTPRINT) - (old != NO_FOOTPRINT)
        self.unsampled_bytes += new.unsampled_bytes - old.unsampled_bytes
        self._excess = None
        if any(old.shared_size) or any(new.shared_size):
            self._shared = None

    def list_shared(self) -> frozenset[int]:
        if self._shared is None:
            points = merge_points(self.blocks.shared, self.contents.shared, self.inodes.shared)
            self._shared = frozenset(points)
        return self._shared

    def find_newly_shared(self, footprint: Footprint) -> list[int]:
        return merge_points(
            self.blocks.find_newly_shared(footprint.blocks),
            self.contents.find_newly_shared(footprint.contents),
            self.inodes.find_newly_shared(footprint.inodes),
        )

    def is_private(self, point: int) -> bool:
        if point < 0:
            return ~point in self.inodes.private
        return point in self.blocks.private or point in self.contents.private

    def trim(self, footprint: Footprint) -> Footprint:
        return replace(
            footprint,
            blocks=self.blocks.trim(footprint.blocks),
            contents=self.contents.trim(footprint.contents),
            inodes=self.inodes.trim(footprint.inodes),
        )

    def measure_excess(self) -> Size:
        if self._excess is None:
            excess_bytes = self.blocks.measure_excess() + self.contents.measure_excess()
            moved = Size(self.contents.measure_moved(), self.inodes.measure_moved())
            self._excess = Size(excess_bytes, self.inodes.measure_excess()).plus(moved)
        return self._excess


class SharedBlocks:
    """The footprints of all trees in the accounts. Amounts are estimates from their points.

    Attributes:
        shared_size: The sum of `Footprint.shared_size`.
        tolerance: A smaller amount of shared data may be a sampling error.
        departed: The points of the blocks that have left the accounts with an unfinished tree. A
            sandbox does that when its task terminates, and returns once it is measured again.
            `ExternalBlocks` empties this set.
    """

    def __init__(self, grid: Grid) -> None:
        stride = grid.stride
        self._stride = stride
        self.grid_id: Final = hash((stride.bytes, grid.seed))
        self._has_exact_sizes = grid.has_exact_sizes
        self._elsewhere = Size()
        self._all = _Spaces(stride)
        self._finished = _Spaces(stride)
        self._by_owner = defaultdict[str, _Spaces](partial(_Spaces, stride))
        self._footprints: dict[TreeId, Footprint] = {}
        self._unfinished: dict[TreeId, Footprint] = {}
        """The footprints before trimming, in the order in which they were added."""
        self._packed_bytes = 0
        self.departed: Final[set[int]] = set()
        self.shared_size = Size()
        self.tolerance: Final = Size().plus(stride, TOLERATED_POINTS)

    @property
    def has_assumed(self) -> bool:
        return any(footprint.is_assumed for footprint in self._unfinished.values())

    def put(self, tree: TreeId, footprint: Footprint) -> None:
        """Replace the footprint of a finished sandbox. `NO_FOOTPRINT` removes it."""
        old = self.find_footprint(tree)
        self._trim_and_store(tree, footprint)
        self._finished.replace(old, self.find_footprint(tree))

    def replace_unfinished(self, footprints: Mapping[TreeId, Footprint]) -> None:
        """Replace the trees of the previous call, which are all but the finished sandboxes."""
        unfinished = self._unfinished
        for tree in unfinished.keys() - footprints.keys():
            blocks = unfinished.pop(tree).blocks
            self._trim_and_store(tree, NO_FOOTPRINT)
            self.departed.update(blocks.private, self._all.blocks.find_newly_shared(blocks))
        for tree in list(islice(filter(self._is_trimmed, unfinished), RETRIMMED_PER_READING)):
            del unfinished[tree]
        for tree, footprint in footprints.items():
            if unfinished.get(tree) != footprint:
                unfinished[tree] = footprint
                self._trim_and_store(tree, footprint)

    def measure_excess(self) -> Size:
        """Return the sum of the trees' sizes minus what they occupy. It can be negative."""
        return self._all.measure_excess()

    def list_excess(self) -> dict[str, Size]:
        """Return the result of `measure_excess` for the trees of each user alone."""
        return {owner: spaces.measure_excess() for owner, spaces in self._by_owner.items()}

    def measure_finished_excess(self, external: set[int]) -> Size:
        """Like `measure_excess` for finished sandboxes, plus their data that may be external."""
        finished = self._finished
        in_points = self.measure_points(finished.list_shared() & external)
        return finished.measure_excess().plus(in_points).plus(Size(finished.unsampled_bytes))

    def list_points(self) -> frozenset[int]:
        """Return the shared points of all trees, for both bytes and inodes."""
        return self._all.list_shared()

    def measure_points(self, points: Collection[int]) -> Size:
        inode_count = sum(point < 0 for point in points)
        block_count = len(points) - inode_count
        return Size(block_count * self._stride.bytes, inode_count * self._stride.files)

    def find_newly_shared(self, footprint: Footprint) -> list[int]:
        """Return the shared points of a footprint that no tree shares yet, with repetitions."""
        return self._all.find_newly_shared(footprint)

    def choose_points(self, points: Collection[int], amount: Size) -> list[int]:
        """Return a subset of the points that represents the given size, rounded up."""
        of_blocks = [point for point in points if point >= 0]
        of_inodes = [point for point in points if point < 0]
        block_count = math.ceil(amount.bytes / self._stride.bytes)
        inode_count = math.ceil(amount.files / self._stride.files)
        return of_blocks[:block_count] + of_inodes[:inode_count]

    def omit_private(self, points: Iterable[int]) -> list[int]:
        """Return the points that no tree had for itself when it was last measured."""
        return list(filterfalse(self._all.is_private, points))

    def find_footprint(self, tree: TreeId) -> Footprint:
        return self._footprints.get(tree, NO_FOOTPRINT)

    def measure_shared(self, tree: TreeId) -> Size:
        """Return how much of the size of a tree may remain in use without that tree."""
        footprint = self.find_footprint(tree)
        reused_bytes = max(
            self._all.blocks.measure_reused(footprint.blocks),
            self._all.contents.measure_reused(footprint.contents),
        )
        reused = Size(reused_bytes, self._all.inodes.measure_reused(footprint.inodes))
        return footprint.shared_size.plus(reused)

    def estimate_error(self) -> Size:
        """Return by how much `measure_excess` may be wrong. That is 0 if nothing is shared."""
        error_bytes = self._all.blocks.estimate_error() + self._all.contents.estimate_error()
        return Size(error_bytes, self._all.inodes.estimate_error())

    def estimate_hidden_excess(self) -> Size | None:
        """Return the most that `measure_excess` can miss, or None if files may be compressed."""
        if not self._has_exact_sizes:
            return None
        return self.estimate_error().plus(Size(self._all.unsampled_bytes)).plus(self._elsewhere)

    def list_clones(self) -> Clones:
        points = frozenset(self._all.blocks.shared).union(self._all.contents.shared)
        return Clones(points, self._all.unsampled_bytes, self.grid_id)

    def measure_difference(self, first: Clones, second: Clones) -> int:
        """Return the bytes that are in only one of two results of `list_clones`."""
        sampled_bytes = len(first.points ^ second.points) * self._stride.bytes
        return sampled_bytes + abs(first.unsampled_bytes - second.unsampled_bytes)

    def measure_unfreed(self, earlier: Clones) -> int:
        """Return the most bytes by which the trees can have shrunk without freeing space.

        A clone or a hard link may share its blocks with a file outside all trees.
        The result is negative if the trees have grown by such clones, which take no space.
        """
        if earlier.grid_id != self.grid_id:
            return 0
        not_in_blocks = self._all.blocks.find_missing(earlier.points)
        removed = len(self._all.contents.find_missing(not_in_blocks))
        unsampled_growth = self._all.unsampled_bytes - earlier.unsampled_bytes
        removed_bytes = removed * self._stride.bytes + max(0, -unsampled_growth)
        # A new clone has certainly taken no space, unless its partner can be in a tree.
        added_bytes = self.measure_foreign(earlier.points) - max(0, unsampled_growth)
        return removed_bytes - max(0, added_bytes)

    def measure_foreign(self, excluded: frozenset[int] = frozenset()) -> int:
        """Return the bytes shared only with files outside all trees, without the given points.

        Unlike `ExternalBlocks`, this includes results that a backup has cloned.
        """
        spaces = (self._all.blocks, self._all.contents)
        return sum(len(space.find_unmatched() - excluded) for space in spaces) * self._stride.bytes

    def list_foreign(self) -> dict[str, Size]:
        """Return the result of `measure_foreign` for each user."""
        blocks = self._all.blocks.find_unmatched()
        contents = self._all.contents.find_unmatched()
        sizes: dict[str, Size] = {}
        for owner, spaces in self._by_owner.items():
            cloned = spaces.blocks.shared.keys() & blocks
            linked = spaces.contents.shared.keys() & contents
            sizes[owner] = Size((len(cloned) + len(linked)) * self._stride.bytes)
        return sizes

    def _is_trimmed(self, tree: TreeId) -> bool:
        return self._unfinished[tree] != self.find_footprint(tree)

    def _trim_and_store(self, tree: TreeId, footprint: Footprint) -> None:
        others_bytes = self._packed_bytes - self.find_footprint(tree).packed_bytes
        if footprint.packed_bytes > max(0, PACKED_BYTES_MAX - others_bytes):
            self._store(tree, NO_FOOTPRINT)
            footprint = self._by_owner[tree.owner].trim(footprint)
        self._store(tree, footprint)

    def _store(self, tree: TreeId, footprint: Footprint) -> None:
        old = self._footprints.pop(tree, NO_FOOTPRINT)
        self._elsewhere = self._elsewhere.plus(footprint.elsewhere).minus(old.elsewhere)
        self._packed_bytes += footprint.packed_bytes - old.packed_bytes
        self.shared_size = self.shared_size.plus(footprint.shared_size).minus(old.shared_size)
        self._all.replace(old, footprint)
        owned = self._by_owner[tree.owner]
        owned.replace(old, footprint)
        if not owned.tree_count:
            del self._by_owner[tree.owner]
        if footprint != NO_FOOTPRINT:
            self._footprints[tree] = footprint


def _subtract(counts: Counter[T], keys: Iterable[T]) -> None:
    for key in keys:
        count = counts.pop(key)
        if count > 1:
            counts[key] = count - 1

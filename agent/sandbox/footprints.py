"""Samples the blocks and inodes of a directory tree, so that shared ones can be counted once.

A list of all blocks would grow with what users write. So addresses are divided into strides, each
with one secret *point* (stratified sampling), and a footprint has only the points of a tree. Trees
that share blocks also share points. See docs/decisions/0155-shared-blocks.md.
"""

import operator
import os
import secrets
import stat
import zlib
from array import array
from collections.abc import Callable, Hashable, Iterable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from itertools import accumulate
from pathlib import Path
from typing import Final, NamedTuple

from trimast.agent.sandbox.contents import Size
from trimast.model.units import STAT_BLOCK_BYTES
from trimast.process.durable_files import replace_file
from trimast.process.extents import Extent, read_extents
from trimast.process.mounts import find_mount
from trimast.process.tree_walk import TreeEntry
from trimast.process.user_paths import open_entry

POINTS_PER_DISK: Final = 2**15
EXTENTS_PER_TREE: Final = 100_000
EXTENTS_PER_FILE: Final = 4
"""A measurement reads at most `EXTENTS_PER_TREE`, and this many more for each of its files."""
LINKED_RANGES_MAX: Final = POINTS_PER_DISK // 4
"""The points of different hard links cannot be compressed, so this bounds a footprint's memory."""
_POINTS_PER_EXTENT: Final = 64
"""Adding this many points takes about as long as reading one extent."""
_SEED_BYTES: Final = 7
_STRIDE_MIN: Final = Size(64 * 1024, 4)
_BYTES_PER_INODE: Final = 16 * 1024
"""The default of ext4. XFS reports a number of inodes that changes with its free space."""
_CLONING_FILE_SYSTEMS: Final = ("xfs", "btrfs")
_EXACT_FILE_SYSTEMS: Final = ("ext4", "xfs", "tmpfs")


class Grid(NamedTuple):
    """How the files of one disk are sampled.

    Attributes:
        seed: Determines the points. A user who knew them could hide files between them.
        links_use_inodes: Whether each hard link counts toward the limit of inodes, as on a tmpfs.
        has_exact_sizes: Whether files take all the blocks that they report, unless they share them.
    """

    device: int | None
    stride: Size
    seed: int = 0
    has_clones: bool = False
    links_use_inodes: bool = False
    has_exact_sizes: bool = False


NO_GRID: Final = Grid(None, Size(1, 1))
"""With this, nothing is sampled."""


def read_grid(directory: Path) -> Grid:
    """Return the grid for the disk of a directory, and keep its seed there. Raises OSError."""
    disk = os.statvfs(directory)
    stride_bytes = disk.f_blocks * disk.f_frsize // POINTS_PER_DISK
    stride = Size(stride_bytes, stride_bytes // _BYTES_PER_INODE).at_least(_STRIDE_MIN)
    mount = find_mount(directory)
    kind = "" if mount is None else mount.kind
    return Grid(
        directory.stat().st_dev,
        stride,
        _load_seed(directory / "sampling-seed"),
        has_clones=kind in _CLONING_FILE_SYSTEMS,
        links_use_inodes=kind == "tmpfs",
        has_exact_sizes=kind in _EXACT_FILE_SYSTEMS,
    )


def _load_seed(path: Path) -> int:
    with suppress(OSError):
        return int.from_bytes(path.read_bytes()[:_SEED_BYTES])
    seed = secrets.token_bytes(_SEED_BYTES)
    with suppress(OSError):  # An agent must also start on a full disk.
        replace_file(path, seed, draft=path.with_suffix(".new"), sync=True, mode=0o600)
    return int.from_bytes(seed)


@dataclass(frozen=True, slots=True)
class PackedPoints:
    """A sorted list of points. It is compressed, since every tree can hold a clone of the disk."""

    gaps: bytes = b""

    @classmethod
    def pack(cls, points: Iterable[int]) -> "PackedPoints":
        ordered = sorted(points)
        if not ordered:
            return cls()
        gaps = array("Q", map(operator.sub, ordered, [0, *ordered]))
        return cls(zlib.compress(gaps))

    def __iter__(self) -> Iterator[int]:
        if not self.gaps:
            return iter(())
        return accumulate(array("Q", zlib.decompress(self.gaps)))


class Sample(NamedTuple):
    """The points of a tree in one address space.

    Attributes:
        private: The points that no other file had when the tree was measured.
        shared: The others. A point is listed twice if the tree has it more than once.
        counted: How many of the bytes or inodes in the size of the tree are shared.
    """

    private: Sequence[int] = ()
    shared: PackedPoints = PackedPoints()
    counted: int = 0


_EMPTY_SAMPLE: Final = Sample()


@dataclass(frozen=True, slots=True)
class Footprint:
    """The samples of one tree.

    Attributes:
        blocks: By position on the disk, which clones have in common.
        contents: By inode and position in the file, which hard links have in common.
        inodes: By inode number.
        unsampled_bytes: What could not be sampled. It counts in full, although it may be shared.
        elsewhere: The files of other disks that are mounted in the tree.
        is_assumed: Whether the tree has yet to be measured, and counts as all shared until then.
    """

    blocks: Sample = _EMPTY_SAMPLE
    contents: Sample = _EMPTY_SAMPLE
    inodes: Sample = _EMPTY_SAMPLE
    unsampled_bytes: int = 0
    elsewhere: Size = field(default_factory=Size)
    is_assumed: bool = False

    @property
    def shared_size(self) -> Size:
        """The most that the size of the tree has in common with any other files."""
        shared_bytes = self.blocks.counted + self.contents.counted + self.unsampled_bytes
        return Size(shared_bytes, self.inodes.counted)

    @property
    def packed_bytes(self) -> int:
        """The memory that the shared points take."""
        return sum(len(sample.shared.gaps) for sample in (self.blocks, self.contents, self.inodes))

    def list_shared(self) -> list[int]:
        return merge_points(self.blocks.shared, self.contents.shared, self.inodes.shared)


NO_FOOTPRINT: Final = Footprint()


def merge_points(
    blocks: Iterable[int], contents: Iterable[int], inodes: Iterable[int]
) -> list[int]:
    """Return the points of all three address spaces, such that those of different spaces differ.

    The points of contents are large random numbers, and those of inodes are made negative.
    """
    return [*blocks, *contents, *map(operator.invert, inodes)]


class TreeId(NamedTuple):
    """A directory tree, and the user in whose account it is."""

    owner: str
    key: Hashable


class _SampleBuilder:
    def __init__(self, stride: int, seed: int) -> None:
        self._seed = seed
        self._stride = stride
        self._private: set[int] = set()
        self._shared: set[int] = set()
        self._repeated: set[int] = set()
        self._counted = 0.0
        self.shared_range_count = 0

    def can_hold(self, length: int) -> bool:
        """Return whether a range fits. Only hidden clones or compression exceed a whole disk."""
        count = len(self._private) + len(self._shared) + length // self._stride
        return count <= 2 * POINTS_PER_DISK

    def add(self, start: int, length: int, weight: float, *, is_shared: bool) -> None:
        """Add a range of addresses, of which the fraction `weight` is in the size of the tree."""
        points = range(self._count_points_before(start), self._count_points_before(start + length))
        if is_shared:
            if points and points[0] not in self._shared:
                self.shared_range_count += 1
            self._repeated.update(self._shared.intersection(points))
            self._shared.update(points)
            self._counted += weight * length
        elif points:
            self._private.update(points)

    def build(self) -> Sample:
        if not self._private and not self._counted:
            return _EMPTY_SAMPLE
        shared = PackedPoints.pack([*self._shared, *self._repeated])
        return Sample(array("Q", self._private), shared, round(self._counted))

    def _count_points_before(self, address: int) -> int:
        number, offset = divmod(address, self._stride)
        return number + (_scramble(self._seed, number) % self._stride < offset)


class Sampler:
    """Builds a footprint from the files that a measurement visits. Its methods block."""

    def __init__(self, grid: Grid) -> None:
        self.grid: Final = grid
        self._blocks = _SampleBuilder(grid.stride.bytes, grid.seed)
        self._contents = _SampleBuilder(grid.stride.bytes, grid.seed)
        self._inodes = _SampleBuilder(grid.stride.files, grid.seed)
        self._extents_left = EXTENTS_PER_TREE
        self._unsampled_bytes = 0
        self._elsewhere = Size()

    def add_entry(self, entry: TreeEntry, size: Size) -> None:
        """Add an entry of a walk, for which the measurement has counted `size`."""
        self.add_file(entry.info, size, partial(open_entry, entry))

    def add_file(self, info: os.stat_result, size: Size, open_file: Callable[[], int]) -> None:
        """Add a file for which the measurement has counted `size`.

        Args:
            open_file: Returns a descriptor for reading it. Raises OSError.
        """
        if info.st_dev != self.grid.device and self.grid.has_exact_sizes:
            self._elsewhere = self._elsewhere.plus(size)
        if info.st_dev != self.grid.device or stat.S_ISDIR(info.st_mode):
            return
        is_linked = info.st_nlink > 1
        if not self.grid.links_use_inodes:
            self._inodes.add(info.st_ino, 1, size.files, is_shared=is_linked)
        if not info.st_blocks:
            return
        extents: Iterable[Extent] = [Extent(0, info.st_blocks * STAT_BLOCK_BYTES)]
        if self.grid.has_clones and stat.S_ISREG(info.st_mode):
            extents = _read_extents_safely(info, open_file)
        self._add_extents(info, size, extents)

    def build(self) -> Footprint:
        return Footprint(
            self._blocks.build(),
            self._contents.build(),
            self._inodes.build(),
            self._unsampled_bytes,
            self._elsewhere,
        )

    def _add_extents(self, info: os.stat_result, size: Size, extents: Iterable[Extent]) -> None:
        left_bytes = info.st_blocks * STAT_BLOCK_BYTES
        weight = size.bytes / left_bytes
        base = _scramble(self.grid.seed, info.st_ino)
        is_linked = info.st_nlink > 1
        self._extents_left += EXTENTS_PER_FILE
        for extent in extents:
            length = min(extent.length, left_bytes)  # The file may have grown since `info`.
            if self._extents_left <= 0 or not length or not self._contents.can_hold(length):
                break
            if is_linked and self._contents.shared_range_count >= LINKED_RANGES_MAX:
                break
            self._extents_left -= 1 + length // (_POINTS_PER_EXTENT * self.grid.stride.bytes)
            left_bytes -= length
            if extent.address is not None:
                self._blocks.add(extent.address, length, weight, is_shared=extent.is_shared)
            if not extent.is_shared:
                self._contents.add(base + extent.offset, length, weight, is_shared=is_linked)
        self._unsampled_bytes += left_bytes


def _scramble(seed: int, number: int) -> int:
    """Return 64 bits that look random. Unlike that of a string, this hash outlasts a restart."""
    return hash((seed, number, seed)) % 2**64


def _read_extents_safely(info: os.stat_result, open_file: Callable[[], int]) -> Iterator[Extent]:
    """Yield the extents of a file, unless it is unreadable or its user has replaced it."""
    with suppress(OSError):
        file = open_file()
        try:
            if os.path.samestat(os.fstat(file), info):
                yield from read_extents(file)
        finally:
            os.close(file)

"""Samples the blocks and inodes of a directory tree, so that shared ones can be counted once.

A list of all blocks would grow with what users write. So a footprint has only the *points* of a
tree, which are its addresses that are multiples of a stride. Since all trees of a disk use the same
stride, those that share blocks also share points. See docs/decisions/0155-shared-blocks.md.
"""

import os
import stat
from array import array
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from trimast.agent.sandbox.contents import Size
from trimast.model.units import STAT_BLOCK_BYTES
from trimast.process.extents import Extent, read_extents
from trimast.process.mounts import find_mount
from trimast.process.tree_walk import TreeEntry
from trimast.process.user_paths import open_entry

POINTS_PER_DISK: Final = 2**15
_STRIDE_MIN: Final = Size(64 * 1024, 4)
_BYTES_PER_INODE: Final = 16 * 1024
"""The default of ext4. XFS reports a number of inodes that changes with its free space."""
_CLONING_FILE_SYSTEMS: Final = ("xfs", "btrfs")
_GOLDEN_RATIO: Final = 0x9E3779B97F4A7C15
"""Multiplying by this spreads inode numbers evenly (Knuth, TAOCP, volume 3, section 6.4)."""


class Grid(NamedTuple):
    """How the files of one disk are sampled.

    Attributes:
        links_use_inodes: Whether each hard link counts toward the limit of inodes, as on a tmpfs.
    """

    device: int | None
    stride: Size
    has_clones: bool = False
    links_use_inodes: bool = False


NO_GRID: Final = Grid(None, Size(1, 1))
"""With this, nothing is sampled."""


def read_grid(directory: Path) -> Grid:
    """Return the grid for the disk of a directory. Raises OSError."""
    disk = os.statvfs(directory)
    stride_bytes = disk.f_blocks * disk.f_frsize // POINTS_PER_DISK
    stride = Size(stride_bytes, stride_bytes // _BYTES_PER_INODE).at_least(_STRIDE_MIN)
    mount = find_mount(directory)
    kind = "" if mount is None else mount.kind
    return Grid(
        directory.stat().st_dev,
        Size(stride.bytes | 1, stride.files | 1),  # File systems align things to powers of two.
        has_clones=kind in _CLONING_FILE_SYSTEMS,
        links_use_inodes=kind == "tmpfs",
    )


class Sample(NamedTuple):
    """The points of a tree in one address space.

    Attributes:
        private: The points that no other file had when the tree was measured.
        shared: The others. A point is listed twice if the tree has it more than once.
        counted: How many of the bytes or inodes in the size of the tree are shared.
    """

    private: Sequence[int] = ()
    shared: Sequence[int] = ()
    counted: int = 0


_EMPTY_SAMPLE: Final = Sample()


@dataclass(frozen=True, slots=True)
class Footprint:
    """The samples of one tree.

    Attributes:
        blocks: By position on the disk, which clones have in common.
        contents: By inode and position in the file, which hard links have in common.
        inodes: By inode number.
    """

    blocks: Sample = _EMPTY_SAMPLE
    contents: Sample = _EMPTY_SAMPLE
    inodes: Sample = _EMPTY_SAMPLE

    def count_shared(self) -> int:
        return len(self.blocks.shared) + len(self.contents.shared) + len(self.inodes.shared)


NO_FOOTPRINT: Final = Footprint()


class _SampleBuilder:
    def __init__(self, stride: int) -> None:
        self._stride = stride
        self._private: set[int] = set()
        self._shared: set[int] = set()
        self._repeated: set[int] = set()
        self._counted = 0.0

    def add(self, start: int, length: int, weight: float, *, is_shared: bool) -> None:
        """Add a range of addresses, of which the fraction `weight` is in the size of the tree."""
        points = range(start // self._stride, (start + length) // self._stride)
        if is_shared:
            self._repeated.update(self._shared.intersection(points))
            self._shared.update(points)
            self._counted += weight * length
        elif points:
            self._private.update(points)

    def build(self) -> Sample:
        if not self._private and not self._counted:
            return _EMPTY_SAMPLE
        shared = array("Q", [*self._shared, *self._repeated])
        return Sample(array("Q", self._private), shared, round(self._counted))


class Sampler:
    """Builds a footprint from the files that a measurement visits. Its methods block."""

    def __init__(self, grid: Grid) -> None:
        self.grid: Final = grid
        self._blocks = _SampleBuilder(grid.stride.bytes)
        self._contents = _SampleBuilder(grid.stride.bytes)
        self._inodes = _SampleBuilder(grid.stride.files)

    def add_entry(self, entry: TreeEntry, size: Size) -> None:
        """Add an entry of a walk, for which the measurement has counted `size`."""
        self.add_file(entry.info, size, partial(open_entry, entry))

    def add_file(self, info: os.stat_result, size: Size, open_file: Callable[[], int]) -> None:
        """Add a file for which the measurement has counted `size`.

        Args:
            open_file: Returns a descriptor for reading it. Raises OSError.
        """
        if info.st_dev != self.grid.device or stat.S_ISDIR(info.st_mode):
            return
        is_linked = info.st_nlink > 1
        if not self.grid.links_use_inodes:
            self._inodes.add(info.st_ino, 1, size.files, is_shared=is_linked)
        if not info.st_blocks:
            return
        weight = size.bytes / (info.st_blocks * STAT_BLOCK_BYTES)
        base = info.st_ino * _GOLDEN_RATIO % 2**64
        for extent in self._list_extents(info, open_file):
            if extent.address is not None:
                self._blocks.add(extent.address, extent.length, weight, is_shared=extent.is_shared)
            if not extent.is_shared:
                self._contents.add(base + extent.offset, extent.length, weight, is_shared=is_linked)

    def build(self) -> Footprint:
        return Footprint(self._blocks.build(), self._contents.build(), self._inodes.build())

    def _list_extents(self, info: os.stat_result, open_file: Callable[[], int]) -> Iterator[Extent]:
        """Yield no more than the blocks in `info`, also of a file that has grown since."""
        left_bytes = info.st_blocks * STAT_BLOCK_BYTES
        end = 0
        if self.grid.has_clones and stat.S_ISREG(info.st_mode):
            for extent in _read_extents_safely(info, open_file):
                if extent.length > left_bytes:
                    yield extent._replace(length=left_bytes)
                    return
                yield extent
                left_bytes -= extent.length
                end = extent.offset + extent.length
        if left_bytes:
            yield Extent(end, left_bytes)


def _read_extents_safely(info: os.stat_result, open_file: Callable[[], int]) -> Iterator[Extent]:
    """Yield the extents of a file, unless it is unreadable or its user has replaced it."""
    with suppress(OSError):
        file = open_file()
        try:
            if os.path.samestat(os.fstat(file), info):
                yield from read_extents(file)
        finally:
            os.close(file)

"""Polls the free space of a disk, since Linux has no event for a full one."""

import os
import sys
import time
from typing import Final, NamedTuple

from trimast.agent.launcher.disk.block_counters import BlockTotals, ReadTotals, read_zeros
from trimast.agent.launcher.messages import Shortage

BYTES_PER_S_MAX: Final = 4 * 1024**3
INODES_PER_S_MAX: Final = 100_000
INTERVAL_MIN_S: Final = 0.001
INTERVAL_MAX_S: Final = 0.1
REBOUND_MIN: Final = 0.01
"""The fraction of a drop in free space that must be freed again to count as a deleted file."""


class Floors(NamedTuple):
    """The disk is full below these free amounts. With 0 bytes, it is not watched."""

    bytes: int
    inodes: int


class FreeSpace:
    """The free amount of bytes or inodes. It is read more often as it approaches its floor.

    Attributes:
        floor: The amount below which writes are assumed to fail, or 0 to assume that none does.
        due_s: When the next reading is due, on a monotonic clock.
    """

    def __init__(self, rate_max: float) -> None:
        self.floor = 0
        self.due_s = 0.0
        self._rate_max = rate_max
        self._amount = 0
        self._fall = 0
        self._read_s = 0.0
        self._rate = 0.0

    def forget_trend(self) -> None:
        self._rate = 0.0

    def update(self, amount: int, now_s: float) -> bool:
        """Record a reading, and return whether the amount has run out since the previous one."""
        is_exhausted = amount < self.floor
        elapsed_s = now_s - self._read_s
        expected = self._amount - self._rate * elapsed_s
        # A writer that runs out of room often deletes its file at once, between two readings.
        has_risen = amount - self._amount > REBOUND_MIN * self._fall
        has_rebounded = has_risen and expected < self.floor <= self._amount
        if now_s < self.due_s and not has_rebounded:
            return is_exhausted
        self._fall = self._amount - amount
        rate = self._fall / elapsed_s
        self._rate = min(rate, self._rate_max)
        self._amount = amount
        self._read_s = now_s
        interval_s = INTERVAL_MAX_S
        if not is_exhausted:
            # Even the fastest writer takes only half of what is left until the next reading.
            # `fallocate` is faster still, since it writes nothing; see `DiskSampler.sample`.
            interval_s = min(interval_s, amount / max(rate, self._rate_max) / 2)
        self.due_s = now_s + max(interval_s, INTERVAL_MIN_S)
        return is_exhausted or has_rebounded


class _Reading(NamedTuple):
    totals: BlockTotals
    free_blocks: int


class DiskSampler:
    """The readings that one process takes of the bytes and inodes of a disk."""

    def __init__(self, read_totals: ReadTotals | None) -> None:
        self._read_totals = read_totals or read_zeros
        self._bytes = FreeSpace(BYTES_PER_S_MAX)
        self._inodes = FreeSpace(INODES_PER_S_MAX)
        self._had_room_s = 0.0
        """A time of the wall clock, which stamps files."""
        self._previous: _Reading | None = None

    @property
    def due_s(self) -> float:
        """When the next reading is due, on the monotonic clock."""
        return min(self._bytes.due_s, self._inodes.due_s)

    def sample(self, file: int, floors: Floors) -> Shortage | None:
        """Return the shortage if the disk of an open file has been full since the last reading.

        If that is merely possible, the shortage is only a warning.
        """
        self._bytes.floor = floors.bytes
        self._inodes.floor = floors.inodes
        wall_s = time.time()
        totals = self._read_totals()
        disk = os.fstatvfs(file)
        reading = _Reading(totals, disk.f_bavail)
        previous = self._previous or reading
        self._previous = reading
        # The totals are read on both sides, so that nothing falls between two intervals.
        growth = self._read_totals().since(previous.totals)
        now_s = time.monotonic()
        # A file system without a fixed number of inodes reports a total of 0.
        free_inodes = disk.f_favail if disk.f_files else sys.maxsize
        lacks_bytes = self._bytes.update(disk.f_bavail * disk.f_frsize, now_s)
        lacks_inodes = self._inodes.update(free_inodes, now_s)
        if lacks_bytes or lacks_inodes or growth.exhaustions:
            return Shortage(self._had_room_s, lacks_inodes)
        self._had_room_s = wall_s
        # Buffered writes, which have no blocks yet, may have taken the other half.
        if growth.allocated > previous.free_blocks / 2:
            return Shortage(wall_s, lacks_inodes=False, is_warning=True)
        return None

    def forget_trend(self) -> None:
        self._bytes.forget_trend()
        self._inodes.forget_trend()
        self._previous = None

"""Remembers which shared data no user has written. It reads no clock and no disk.

A cloned data set looks like a result that a later task or a backup has cloned. They differ only in
how they first appear. See docs/decisions/0157-files-are-the-evidence.md.
"""

from collections import Counter, deque
from collections.abc import Iterable
from typing import Final, NamedTuple

from trimast.agent.sandbox.collector.shared_blocks import SharedBlocks
from trimast.agent.sandbox.contents import Size
from trimast.agent.sandbox.footprints import POINTS_PER_DISK, Footprint, PackedPoints, merge_points

POINTS_MAX: Final = 2 * POINTS_PER_DISK
"""Beyond this many points, those that no tree has any longer are forgotten at once."""


class ExternalSnapshot(NamedTuple):
    """The storage format."""

    proven: frozenset[int] = frozenset()
    presumed: frozenset[int] = frozenset()
    others: frozenset[int] = frozenset()
    peak_bytes: int = 0
    grid_id: int = 0


class ExternalBlocks:
    """The points of clones and hard links whose original belongs to another program.

    Attributes:
        is_restored: Whether the sandboxes from before the start of the agent were recorded.
    """

    def __init__(self, shared: SharedBlocks) -> None:
        self.shared: Final = shared
        self._proven: set[int] = set()
        """The points that have raised the capacity."""
        self._presumed: set[int] = set()
        """The points that a sandbox had first, and only once, so that the original is elsewhere."""
        self._recently_presumed = deque([set[int]()], maxlen=2)
        """The points added to `_presumed` in the previous and the current round of measurements."""
        self._others = frozenset[int]()
        """The shared points of the last complete reading, except the proven ones."""
        self._peak_bytes = 0
        """The highest capacity without external data in the present round of walks."""
        self._previous_peak_bytes = 0
        self._round_began_ms = 0
        self.is_restored = False
        self._free_bytes: int | None = None

    def measure_finished(self) -> Size:
        """Return by how much the sizes of finished sandboxes exceed what they have written."""
        return self.shared.measure_finished_excess(self._proven | self._presumed)

    def measure_in(self, footprints: Iterable[Footprint]) -> Size:
        """Return how much of the sizes of some trees may be external."""
        if not self._proven and not self._presumed:
            return Size()
        # The instances of an array have the same clones, which are unpacked only once.
        sizes: dict[tuple[PackedPoints, PackedPoints, PackedPoints], Size] = {}
        for footprint in footprints:
            key = (footprint.blocks.shared, footprint.contents.shared, footprint.inodes.shared)
            sizes[key] = sizes.get(key, Size()).plus(footprint.shared_size)
        total = Size()
        for key, size in sizes.items():
            points = merge_points(*key)
            sampled = self.shared.measure_points(points)
            external = self.shared.measure_points(self.find_among(points))
            total = total.plus(Size(*map(_scale, size, external, sampled)))
        return total

    def find_newly_shared(self, footprint: Footprint) -> set[int]:
        """Return the shared points of a footprint that may be new data."""
        return set(self.shared.find_newly_shared(footprint)) - self._proven - self._presumed

    def find_among(self, points: Iterable[int]) -> list[int]:
        """Return the given points that belong to external data."""
        external = (point for point in points if point in self._proven or point in self._presumed)
        return self.shared.omit_private(external)

    def record_sandbox(self, footprint: Footprint) -> None:
        """Record the footprint of a new or running sandbox, before `SharedBlocks` receives it."""
        counts = Counter(self.shared.omit_private(self.shared.find_newly_shared(footprint)))
        points = {point for point, count in counts.items() if count == 1}
        # The task that has written these may have terminated just before this one has cloned them.
        points -= self.shared.departed
        self._recently_presumed[-1] |= points - self._presumed
        self._presumed |= points

    def record_lasting(self, footprint: Footprint) -> None:
        """Clear the recently presumed points of a volume or cache, which may hold the originals."""
        for points in filter(None, self._recently_presumed):
            self._presumed -= points.intersection(footprint.list_shared())

    def record_own(self, footprint: Footprint) -> None:
        """Record files that a task has created."""
        if self._presumed:
            self._presumed.difference_update(footprint.list_shared())

    def record_capacity(self, capacity: Size, now_ms: int, walked_ms: int) -> None:
        """Recognize external data by a rise of the capacity, which new data would only restore.

        Args:
            walked_ms: Walks have found all that was written before this time, or 0.
        """
        if not self._usual_bytes and not walked_ms:
            return  # The capacity rises with each tree that is measured for the first time.
        points = self.shared.list_points()
        new_points = points - self._proven - self._others
        new_bytes = self.shared.measure_points(new_points).bytes
        capacity_bytes = capacity.bytes - self.shared.measure_points(points & self._proven).bytes
        rise_bytes = capacity_bytes - self._usual_bytes
        if self._usual_bytes and rise_bytes > max(new_bytes // 2, self.shared.tolerance.bytes):
            self._proven |= new_points
            capacity_bytes -= new_bytes
        if walked_ms:
            self._others = points - self._proven
        if walked_ms > self._round_began_ms:
            self._round_began_ms = now_ms
            self._previous_peak_bytes = self._peak_bytes
            self._peak_bytes = 0
            self._recently_presumed.append(set())
        self._peak_bytes = max(self._peak_bytes, capacity_bytes)

    def forget_missing(self, free: Size, *, is_complete: bool, has_room: bool) -> None:
        """Forget the points that no tree shares, since new files can reuse their addresses.

        During a shortage, they stay until space is freed, because the next task may link them too.

        Args:
            is_complete: Whether every tree has a footprint.
        """
        departed = self.shared.departed
        is_due = max(len(self._proven), len(self._presumed), len(departed)) > POINTS_MAX
        if is_due or is_complete:
            departed.clear()
        if is_complete:
            freed_bytes = 0 if self._free_bytes is None else free.bytes - self._free_bytes
            is_due |= has_room or freed_bytes > self.shared.tolerance.bytes
            self._free_bytes = free.bytes
        if is_due:
            self._proven &= self.shared.list_points()
            self._presumed &= self.shared.list_points()
            self._recently_presumed[-1] &= self._presumed

    def take_snapshot(self) -> ExternalSnapshot:
        return ExternalSnapshot(
            frozenset(self._proven),
            frozenset(self._presumed),
            self._others,
            self._usual_bytes,
            self.shared.grid_id,
        )

    def is_close_to(self, saved: ExternalSnapshot) -> bool:
        points = (self._proven ^ saved.proven) | (self._presumed ^ saved.presumed)
        changed = self.shared.measure_points(points)
        changed = changed.plus(Size(abs(self._usual_bytes - saved.peak_bytes)))
        return not any(changed.minus(self.shared.tolerance))

    def restore(self, saved: ExternalSnapshot) -> None:
        """Continue from a snapshot, unless the points have changed with the size of the disk."""
        if saved.grid_id == self.shared.grid_id:
            self._proven = set(saved.proven)
            self._presumed = set(saved.presumed)
            self._others = saved.others
            self._peak_bytes = saved.peak_bytes
            self.is_restored = True

    @property
    def _usual_bytes(self) -> int:
        return max(self._peak_bytes, self._previous_peak_bytes)


def _scale(amount: int, external: int, sampled: int) -> int:
    """Return the external part of an amount. Without a sample, all of it counts as external."""
    return amount * external // sampled if sampled else amount

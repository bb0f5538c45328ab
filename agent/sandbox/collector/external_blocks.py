"""Remembers which shared data no sandbox has written. It reads no clock and no disk.

A cloned data set looks like a result that a later task or a backup has cloned. They differ only in
how they first appear. See docs/decisions/0157-files-are-the-evidence.md.
"""

from collections import Counter
from typing import Final, NamedTuple

from trimast.agent.sandbox.collector.shared_blocks import SharedBlocks
from trimast.agent.sandbox.contents import Size
from trimast.agent.sandbox.footprints import POINTS_PER_DISK, Footprint

POINTS_MAX: Final = 2 * POINTS_PER_DISK
"""Beyond this many points, those that no tree has any longer are forgotten at once."""


class ExternalSnapshot(NamedTuple):
    """The storage format."""

    external: frozenset[int] = frozenset()
    others: frozenset[int] = frozenset()
    peak_bytes: int = 0
    grid_id: int = 0


class ExternalBlocks:
    """The points of clones and hard links whose original is in no sandbox.

    Attributes:
        is_restored: Whether the sandboxes from before the start of the agent were recorded.
        tolerance: See `SharedBlocks`.
    """

    def __init__(self, shared: SharedBlocks) -> None:
        self._shared = shared
        self._external: set[int] = set()
        self._others: set[int] = set()
        """The other shared points of the last complete reading."""
        self._peak_bytes = 0
        """The highest capacity without external data in the present round of walks."""
        self._previous_peak_bytes = 0
        self._round_began_ms = 0
        self.is_restored = False
        self._free_bytes: int | None = None
        self.tolerance: Final = shared.tolerance

    def measure_finished(self) -> Size:
        """Return by how much the sizes of finished sandboxes exceed what they have written."""
        return self._shared.measure_finished_excess(self._external)

    def measure_newly_shared(self, footprint: Footprint) -> Size:
        """Return the shared data of a footprint that may be new. Its clones count once."""
        points = set(self._shared.find_newly_shared(footprint)) - self._external
        return self._shared.measure_points(points).plus(Size(footprint.unsampled_bytes))

    def record_sandbox(self, footprint: Footprint, *, links_older_files: bool) -> None:
        """Record the first footprint of a finished sandbox, before `SharedBlocks` receives it."""
        if not links_older_files:  # The next task of a pipeline may have linked its results.
            footprint = Footprint(blocks=footprint.blocks)
        counts = Counter(self._shared.find_outside_finished(footprint))
        self._external.update(point for point, count in counts.items() if count == 1)

    def record_capacity(self, capacity: Size, now_ms: int, walked_ms: int) -> None:
        """Recognize external data by a rise of the capacity, which new data would only restore.

        Args:
            walked_ms: Walks have found all that was written before this time, or 0.
        """
        if not self._usual_bytes and not walked_ms:
            return  # The capacity rises with each tree that is measured for the first time.
        points = self._shared.list_points()
        new_points = points - self._external - self._others
        new_bytes = self._shared.measure_points(new_points).bytes
        capacity_bytes = capacity.bytes - self._shared.measure_points(points & self._external).bytes
        rise_bytes = capacity_bytes - self._usual_bytes
        if self._usual_bytes and rise_bytes > max(new_bytes // 2, self.tolerance.bytes):
            self._external |= new_points
            capacity_bytes -= new_bytes
        if walked_ms:
            self._others = points - self._external
        if walked_ms > self._round_began_ms:
            self._round_began_ms = now_ms
            self._previous_peak_bytes = self._peak_bytes
            self._peak_bytes = 0
        self._peak_bytes = max(self._peak_bytes, capacity_bytes)

    def forget_missing(self, free: Size, *, is_complete: bool, has_room: bool) -> None:
        """Forget the points that no tree shares, since new files can reuse their addresses.

        During a shortage, they stay until space is freed, because the next task may link them too.

        Args:
            is_complete: Whether every tree has a footprint.
        """
        is_due = len(self._external) > POINTS_MAX
        if is_complete:
            freed_bytes = 0 if self._free_bytes is None else free.bytes - self._free_bytes
            is_due |= has_room or freed_bytes > self.tolerance.bytes
            self._free_bytes = free.bytes
        if is_due and self._external:
            self._external &= self._shared.list_points()

    def take_snapshot(self) -> ExternalSnapshot:
        return ExternalSnapshot(
            frozenset(self._external),
            frozenset(self._others),
            self._usual_bytes,
            self._shared.grid_id,
        )

    def is_close_to(self, saved: ExternalSnapshot) -> bool:
        changed = self._shared.measure_points(self._external ^ saved.external)
        changed = changed.plus(Size(abs(self._usual_bytes - saved.peak_bytes)))
        return not any(changed.minus(self.tolerance))

    def restore(self, saved: ExternalSnapshot) -> None:
        """Continue from a snapshot, unless the points have changed with the size of the disk."""
        if saved.grid_id == self._shared.grid_id:
            self._external = set(saved.external)
            self._others = set(saved.others)
            self._peak_bytes = saved.peak_bytes
            self.is_restored = True

    @property
    def _usual_bytes(self) -> int:
        return max(self._peak_bytes, self._previous_peak_bytes)

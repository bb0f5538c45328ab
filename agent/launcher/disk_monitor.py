"""Notices when the disk is full, and marks the running tasks of jobs, whose writes may have failed.

The launcher does this because it also runs while the agent is busy or down. What follows from a
mark is decided in `agent/disk/failed_writes.py`.
"""

import time
from collections.abc import Callable
from typing import Final

from trimast.agent.launcher.journal import Journal, records_of
from trimast.agent.launcher.launch import Launch
from trimast.agent.launcher.messages import ClearShortage, Hello, Shortage, ShortageReport

BYTES_PER_S_MAX: Final = 4 * 1024**3
INODES_PER_S_MAX: Final = 100_000
INTERVAL_MIN_S: Final = 0.001
INTERVAL_MAX_S: Final = 0.1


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
        has_rebounded = expected < self.floor and amount > self._amount >= self.floor
        if now_s < self.due_s and not has_rebounded:
            return is_exhausted
        self._rate = min((self._amount - amount) / elapsed_s, self._rate_max)
        self._amount = amount
        self._read_s = now_s
        interval_s = INTERVAL_MAX_S
        if not is_exhausted:
            # Even the fastest writer takes only half of what is left until the next reading.
            interval_s = min(interval_s, amount / self._rate_max / 2)
        self.due_s = now_s + max(interval_s, INTERVAL_MIN_S)
        return is_exhausted or has_rebounded


class DiskMonitor:
    """The owner of `Launch.shortage`. It watches the disk of the journal."""

    def __init__(self, journal: Journal, send: Callable[[ShortageReport], None]) -> None:
        self._journal = journal
        self._send = send
        self._bytes = FreeSpace(BYTES_PER_S_MAX)
        self._inodes = FreeSpace(INODES_PER_S_MAX)
        self._is_full = False
        # These two are times of the wall clock, which stamps files.
        self._had_room_s = 0.0
        self._recovered_s = 0.0

    @property
    def due_s(self) -> float | None:
        """When `check` is due by the monotonic clock, or None if the agent has not asked for it."""
        if not self._bytes.floor:
            return None
        return min(self._bytes.due_s, self._inodes.due_s)

    def subscribe(self, hello: Hello) -> tuple[ShortageReport, ...]:
        """Adopt the floors of a new agent, and return the marks that it has yet to learn."""
        self._bytes.floor = hello.free_bytes_min
        self._inodes.floor = hello.free_inodes_min
        return tuple(
            ShortageReport(launch.name, launch.shortage)
            for launch in self._journal.launches.values()
            if launch.shortage is not None
        )

    def check(self) -> None:
        """Read the free space. Call this when it is due, and before exits are recorded."""
        if not self._bytes.floor:
            return
        wall_s = time.time()
        free_bytes, free_inodes = self._journal.read_free_space()
        now_s = time.monotonic()
        lacks_bytes = self._bytes.update(free_bytes, now_s)
        lacks_inodes = self._inodes.update(free_inodes, now_s)
        if lacks_bytes or lacks_inodes:
            self._is_full = True
            self._mark_running(lacks_inodes=lacks_inodes)
            return
        self._had_room_s = wall_s
        if self._is_full:
            self._is_full = False
            self._recovered_s = wall_s
            self._record_marks()

    def pause(self) -> None:
        """Note that no task runs. No reading follows, and the last writer's rate is over."""
        self._bytes.forget_trend()
        self._inodes.forget_trend()

    def clear(self, order: ClearShortage) -> None:
        """Remove a mark, or report it again if the disk has been full since the agent's search."""
        launch = self._journal.launches.get(order.launch)
        if launch is None or launch.shortage is None or not launch.is_live:
            return
        if self._is_full or self._recovered_s > order.searched_s or launch.shortage.lacks_inodes:
            self._send(ShortageReport(launch.name, launch.shortage))
            return
        launch.shortage = None
        self._journal.append(records_of(launch))

    def repeat_marks(self, ended: list[Launch]) -> None:
        """Report marks again before exits, since the agent may have counted on `clear`."""
        for launch in ended:
            if launch.shortage is not None and self._bytes.floor:
                self._send(ShortageReport(launch.name, launch.shortage))

    def _mark_running(self, *, lacks_inodes: bool) -> None:
        for launch in self._journal.launches.values():
            if not (launch.is_live and launch.is_of_job):
                continue
            if launch.shortage is None or (lacks_inodes and not launch.shortage.lacks_inodes):
                launch.shortage = Shortage(self._had_room_s, lacks_inodes)
                self._send(ShortageReport(launch.name, launch.shortage))

    def _record_marks(self) -> None:
        """Record the marks once there is room. The journal's reserved space is for exits."""
        for launch in self._journal.launches.values():
            if launch.is_live and launch.shortage is not None:
                self._journal.append(records_of(launch))

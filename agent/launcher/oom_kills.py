"""Notices that the kernel has killed a process for lack of memory, at no cost per task."""

import time
from typing import Final

INTERVAL_S: Final = 0.5


class OomKillCounter:
    """The machine's count of such kills, whether for the limit of a cgroup or for a full machine.

    Attributes:
        due_s: When to call `has_changed` next, by the monotonic clock.
    """

    def __init__(self) -> None:
        self.due_s = 0.0
        self._count: bytes | None = None
        self._is_recent = False

    def has_changed(self) -> bool:
        """Return whether the cgroups may have counted a kill since the last call."""
        now_s = time.monotonic()
        if now_s < self.due_s:
            return False
        self.due_s = now_s + INTERVAL_S
        before = self._count
        self._count = _read_count()
        # The kernel counts a kill for the machine first, so each change is reported twice.
        was_recent = self._is_recent
        self._is_recent = self._count is None or self._count != before
        return was_recent or self._is_recent


def _read_count() -> bytes | None:
    try:
        with open("/proc/vmstat", "rb") as file:
            return file.read().partition(b"\noom_kill ")[2].partition(b"\n")[0] or None
    except OSError:
        return None

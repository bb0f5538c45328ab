"""Detects that this process has just resumed from a long pause, as after SIGSTOP.

The kernel accepts requests during a pause, and does not say how long they have waited.
"""

import asyncio
from collections.abc import Callable
from typing import Final

PROBE_INTERVAL_MS: Final = 500
PAUSE_MIN_MS: Final = 5_000
"""A machine that is merely overloaded delays a process for less time."""
BACKLOG_PROBES: Final = 3
"""The requests that waited during a pause are read before this many probes have run."""


class PauseDetector:
    """Measures the gaps between periodic probes.

    Args:
        now_ms: A monotonic clock.
    """

    def __init__(self, now_ms: Callable[[], int]) -> None:
        self._now_ms = now_ms
        self._probed_ms = now_ms()
        self._backlog_probes = 0

    def has_just_resumed(self) -> bool:
        """Return whether a request that is read now may have waited through a pause."""
        # After a pause, the event loop handles sockets before it runs the overdue probe.
        return self._backlog_probes > 0 or self._is_probe_overdue()

    def probe(self) -> None:
        if self._is_probe_overdue():
            self._backlog_probes = BACKLOG_PROBES
        elif self._backlog_probes:
            self._backlog_probes -= 1
        self._probed_ms = self._now_ms()

    async def run(self) -> None:
        """Probe until cancelled."""
        while True:
            self.probe()
            await asyncio.sleep(PROBE_INTERVAL_MS / 1000)

    def _is_probe_overdue(self) -> bool:
        return self._now_ms() - self._probed_ms >= PAUSE_MIN_MS

"""Measures the time during which the leader cannot hear its clients, so that no deadline counts it.

A probe takes its turn among the messages of all streams ten times a second. As in decision 15, a
longer gap between two probes counts as 150 ms. So every timeout lasts for many full turns of the
queue, however long that is. No time counts while agents wait for their invitation.
"""

import asyncio
from collections.abc import Callable
from typing import Final

from prometheus_client import CollectorRegistry, Counter

from trimast.process.event_loop import Throttle

PROBE_INTERVAL_MS: Final = 100
GAP_MAX_MS: Final = 150


class DeafTime:
    """The total of the time that deadlines do not count.

    Args:
        now_ms: A monotonic clock.
        has_backlog: Returns whether agents are waiting for this leader.
    """

    def __init__(
        self,
        now_ms: Callable[[], int],
        has_backlog: Callable[[], bool],
        prometheus: CollectorRegistry,
    ) -> None:
        self._now_ms = now_ms
        self._has_backlog = has_backlog
        self._probed_ms = now_ms()
        self._gap_max_ms = GAP_MAX_MS
        self._total_ms = 0
        self._seconds = Counter(
            "trimast_master_deadlines_paused_seconds",
            "Time that did not count against agents and frameworks, because this master was "
            "overloaded or had a registration backlog.",
            registry=prometheus,
        )

    def total_ms(self, now_ms: int) -> int:
        """Return the total up to now, including a stall that no probe has ended yet."""
        return self._total_ms + max(0, now_ms - self._probed_ms - self._gap_max_ms)

    def probe(self) -> None:
        now_ms = self._now_ms()
        total_ms = self.total_ms(now_ms)
        self._seconds.inc((total_ms - self._total_ms) / 1000)
        self._total_ms = total_ms
        self._probed_ms = now_ms
        self._gap_max_ms = 0 if self._has_backlog() else GAP_MAX_MS

    async def run(self, throttle: Throttle) -> None:
        """Probe until cancelled."""
        while True:
            await throttle.acquire()
            self.probe()
            await asyncio.sleep(PROBE_INTERVAL_MS / 1000)

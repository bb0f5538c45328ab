"""Measures how long the event loop was blocked."""

import asyncio
from typing import Final

from prometheus_client import CollectorRegistry, Histogram

_BUCKETS_S: Final = (0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1, 2.5, 5, 10)


class LoopWatch:
    """Sets a timer repeatedly and records how late it fires.

    Detects every delay that is longer than the period; the measured delay is too short by at most
    one period. Waiting for a CPU counts as well. Each timer costs some 0.1 ms of CPU time.
    """

    def __init__(self, registry: CollectorRegistry, *, period_s: float) -> None:
        self._loop = asyncio.get_running_loop()
        self._period_s = period_s
        self._late = Histogram(
            "trimast_event_loop_late_seconds",
            f"Delay of the event loop for a timer that is set every {period_s * 1000:.0f} ms.",
            buckets=_BUCKETS_S,
            registry=registry,
        )
        self._set()

    def stop(self) -> None:
        self._timer.cancel()

    def _set(self) -> None:
        self._timer = self._loop.call_later(self._period_s, self._on_timer)

    def _on_timer(self) -> None:
        self._late.observe(max(0.0, self._loop.time() - self._timer.when()))
        self._set()

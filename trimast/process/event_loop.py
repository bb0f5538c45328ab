"""Keeps event loop iterations short, and measures how long the loop is blocked.

One iteration runs all callbacks that are ready. If a hundred clients each cause a few milliseconds
of work, everything else waits for the sum, including heartbeats, and the followers elect another
leader.
"""

import asyncio
from collections import deque
from collections.abc import Generator
from time import perf_counter
from typing import Final, cast

from prometheus_client import CollectorRegistry, Histogram

SLICE_S: Final = 0.005
_ADMITTED_PER_ITERATION: Final = 4


class Throttle:
    """Limits the work per event loop iteration, and admits waiting tasks in FIFO order.

    Args:
        slice_s: Once an iteration has lasted this long, further work waits for the next one.
    """

    def __init__(self, *, slice_s: float = SLICE_S) -> None:
        self._slice_s = slice_s
        self._waiting: deque[asyncio.Future[None]] = deque()
        self._began_s: float | None = None

    async def acquire(self) -> None:
        """Wait until a small piece of work may run."""
        if self._began_s is None:
            self._begin_iteration()
        assert self._began_s is not None
        loop = asyncio.get_running_loop()
        if self._waiting or loop.time() - self._began_s >= self._slice_s:
            waiter: asyncio.Future[None] = loop.create_future()
            self._waiting.append(waiter)
            await waiter

    def _begin_iteration(self) -> None:
        loop = asyncio.get_running_loop()
        self._began_s = loop.time()
        loop.call_soon(self._end_iteration)

    def _end_iteration(self) -> None:
        self._began_s = None
        if not self._waiting:
            return
        self._begin_iteration()
        for _ in range(min(_ADMITTED_PER_ITERATION, len(self._waiting))):
            waiter = self._waiting.popleft()
            if not waiter.done():  # The waiting task may have been cancelled.
                waiter.set_result(None)


LISTING_SLICE_S: Final = 0.002
REST_S: Final = 0.0005
"""The pause after each slice.

One event loop iteration is not enough: the thread that syncs the log needs the interpreter lock
several times per commit, and would wait up to 5 ms each time.
"""


class Slice:
    """A slice begins when it is created."""

    def __init__(self, slice_s: float = LISTING_SLICE_S) -> None:
        self._end_s = perf_counter() + slice_s

    @property
    def is_over(self) -> bool:
        return perf_counter() >= self._end_s


async def rest(rest_s: float = REST_S) -> None:
    await asyncio.sleep(rest_s)


async def run_in_slices[Result](steps: Generator[None, None, Result]) -> Result:
    """Run a generator to its end, with a pause after each slice, and return its result."""
    part = Slice()
    while True:
        try:
            next(steps)
        except StopIteration as end:
            return cast(Result, end.value)
        if part.is_over:
            await rest()
            part = Slice()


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

"""Spreads the work of many clients over several event loop iterations.

One iteration runs all callbacks that are ready. If a hundred clients each cause a few milliseconds
of work, everything else waits for the sum, including heartbeats, and the followers elect another
leader.
"""

import asyncio
from collections import deque
from typing import Final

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

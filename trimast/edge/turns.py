"""Spreads the work of many clients over several turns of the event loop.

One turn runs all callbacks that are ready. If a hundred clients each cause some milliseconds of
work, everything else waits for the sum, including heartbeats, and the followers elect another
leader.
"""

import asyncio
from collections import deque
from typing import Final

SLICE_S: Final = 0.005
_TOGETHER: Final = 4


class Throttle:
    """First come, first served.

    Args:
        slice_s: when a turn of the loop has lasted so long, further work waits for the next turn.
    """

    def __init__(self, *, slice_s: float = SLICE_S) -> None:
        self._slice_s = slice_s
        self._waiting: deque[asyncio.Future[None]] = deque()
        self._began_s: float | None = None

    async def acquire(self) -> None:
        """Wait until a small piece of work may run."""
        if self._began_s is None:
            self._begin_turn()
        assert self._began_s is not None
        loop = asyncio.get_running_loop()
        if self._waiting or loop.time() - self._began_s >= self._slice_s:
            turn: asyncio.Future[None] = loop.create_future()
            self._waiting.append(turn)
            await turn

    def _begin_turn(self) -> None:
        loop = asyncio.get_running_loop()
        self._began_s = loop.time()
        loop.call_soon(self._end_turn)

    def _end_turn(self) -> None:
        self._began_s = None
        if not self._waiting:
            return
        self._begin_turn()
        for _ in range(min(_TOGETHER, len(self._waiting))):
            turn = self._waiting.popleft()
            if not turn.done():  # The waiting task may have been cancelled.
                turn.set_result(None)

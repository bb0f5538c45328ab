"""Briefly delays bursts of proposals, so that they share a log entry (group commit).

An entry costs the masters more than the commands in it do. A single proposal is forwarded
immediately.
"""

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Final, Generic, TypeVar

ItemT = TypeVar("ItemT")

DELAY_BASE_S: Final = 0.0005
DELAY_MAX_S: Final = 0.012
"""The maximum delay.

The delay grows with the square of the number of proposals in the last event loop iteration: it is
almost zero after one proposal, and reaches the maximum after five.
"""

PER_ITERATION_MAX: Final = 100
"""The limit for one event loop iteration, so that the leader's heartbeats are not delayed."""


class ProposalBatcher(Generic[ItemT]):
    """A queue that groups proposals into batches.

    Args:
        forward: Receives all items in order, either immediately or after a delay.
    """

    def __init__(self, forward: Callable[[ItemT], None]) -> None:
        self._forward = forward
        self._waiting: deque[ItemT] = deque()
        self._iteration_count = 0
        self._delay: asyncio.TimerHandle | None = None

    def put(self, item: ItemT) -> None:
        if self._delay is None and not self._waiting and self._iteration_count < PER_ITERATION_MAX:
            self._send(item)
        else:
            self._waiting.append(item)

    def drop(self) -> None:
        """Discard the pending items."""
        self._waiting.clear()

    def _send(self, item: ItemT) -> None:
        if not self._iteration_count:
            asyncio.get_running_loop().call_soon(self._on_iteration_end)
        self._iteration_count += 1
        self._forward(item)

    def _on_iteration_end(self) -> None:
        delay_s = min(DELAY_MAX_S, DELAY_BASE_S * self._iteration_count**2)
        self._iteration_count = 0
        self._delay = asyncio.get_running_loop().call_later(delay_s, self._on_delay_end)

    def _on_delay_end(self) -> None:
        self._delay = None
        while self._waiting and self._iteration_count < PER_ITERATION_MAX:
            self._send(self._waiting.popleft())

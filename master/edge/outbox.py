"""The queue of outgoing messages for one stream, which is closed if its client reads too slowly."""

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Callable
from typing import Final, Generic, TypeVar

MessageT = TypeVar("MessageT")

MESSAGES_MAX: Final = 100_000
BATCH_MAX: Final = 100
"""Encoding takes about 0.03 ms per message, and blocks the other streams."""


class Outbox(Generic[MessageT]):
    """A bounded queue. `put` never blocks, and a single `batches` loop drains the queue.

    Attributes:
        overflowed: The queue was full and a message was lost, so the stream must be closed.
    """

    def __init__(self, messages_max: int = MESSAGES_MAX) -> None:
        self._messages: deque[MessageT] = deque()
        self._messages_max = messages_max
        self._taken = 0
        self._marks: deque[tuple[int, Callable[[], None]]] = deque()
        self._changed = asyncio.Event()
        self._is_closed = False
        self.overflowed = False

    def put(self, message: MessageT) -> None:
        if self._is_closed:
            return
        if len(self._messages) >= self._messages_max:
            self.overflowed = True
            self._messages.clear()
            self.close()
            return
        self._messages.append(message)
        self._changed.set()

    def when_drained(self, callback: Callable[[], None]) -> None:
        """Call `callback` once all messages queued so far are written, unless the stream closes
        first.
        """
        self._marks.append((self._taken + len(self._messages), callback))
        self._changed.set()

    def close(self) -> None:
        """Close the stream after the remaining messages are written."""
        self._is_closed = True
        self._changed.set()

    async def batches(self) -> AsyncIterator[list[MessageT]]:
        """Yield the queued messages in bounded batches until the outbox is closed."""
        while True:
            if not self._messages:
                self._run_callbacks()  # The callbacks may add messages.
            if not self._messages:
                if self._is_closed:
                    return
                self._changed.clear()
                await self._changed.wait()
                continue
            size = min(len(self._messages), BATCH_MAX)
            batch = [self._messages.popleft() for _ in range(size)]
            self._taken += size
            yield batch
            self._run_callbacks()

    def _run_callbacks(self) -> None:
        while self._marks and self._marks[0][0] <= self._taken:
            self._marks.popleft()[1]()

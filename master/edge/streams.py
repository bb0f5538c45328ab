"""Open streams of agents and frameworks, each with a queue of outgoing messages."""

import asyncio
import itertools
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing
from typing import Generic, TypeVar

from master.edge.outbox import Outbox
from trimast.edge.turns import Throttle

OutT = TypeVar("OutT")
InT = TypeVar("InT")


class SlowReader(Exception):
    """The client left too many messages unread, so its stream was closed."""


class Streams(Generic[OutT]):
    """A set of numbered streams. Numbers are never reused.

    Args:
        throttle: Shared by all streams, so that a thousand streams cannot block the event loop.
    """

    def __init__(self, throttle: Throttle | None = None) -> None:
        self._throttle = throttle or Throttle()
        self._outboxes: dict[int, Outbox[OutT]] = {}
        self._numbers = itertools.count(1)

    def __len__(self) -> int:
        return len(self._outboxes)

    def new_number(self) -> int:
        return next(self._numbers)

    def put(self, number: int, message: OutT) -> None:
        """Queue a message. Do nothing if the stream is closed, which the leader learns
        separately.
        """
        outbox = self._outboxes.get(number)
        if outbox is not None:
            outbox.put(message)

    def when_drained(self, number: int, callback: Callable[[], None]) -> None:
        """Call `callback` once all messages queued so far are written to the stream."""
        outbox = self._outboxes.get(number)
        if outbox is not None:
            outbox.when_drained(callback)

    def close(self, number: int) -> None:
        """Close the stream after the remaining messages are written."""
        outbox = self._outboxes.get(number)
        if outbox is not None:
            outbox.close()

    def close_all(self) -> None:
        for outbox in self._outboxes.values():
            outbox.close()

    def listen(self, number: int) -> AsyncGenerator[list[OutT], None]:
        """Yield outgoing messages in batches until the stream is closed.

        Raises:
            SlowReader: The client does not read.
        """
        outbox: Outbox[OutT] = Outbox()
        self._outboxes[number] = outbox
        return self._drain(number, outbox)

    async def _drain(self, number: int, outbox: Outbox[OutT]) -> AsyncGenerator[list[OutT], None]:
        try:
            async for batch in outbox.batches():
                await self._throttle.acquire()
                yield batch
            if outbox.overflowed:
                raise SlowReader
        finally:
            del self._outboxes[number]

    async def exchange(
        self, number: int, requests: AsyncIterator[InT], on_request: Callable[[InT], None]
    ) -> AsyncGenerator[list[OutT], None]:
        """Handle incoming messages, and yield outgoing ones, until either side closes the stream.

        Args:
            on_request: called with each incoming message; may raise to end the stream.

        Raises:
            SlowReader: the client does not read.
            Exception: raised by `on_request`.
        """
        outbox: Outbox[OutT] = Outbox()
        self._outboxes[number] = outbox
        reader = asyncio.create_task(self._read(requests, on_request, outbox))
        try:
            async with aclosing(self._drain(number, outbox)) as batches:
                async for batch in batches:
                    yield batch
            if reader.done():
                reader.result()
        finally:
            reader.cancel()
            await asyncio.wait([reader])

    async def _read(
        self,
        requests: AsyncIterator[InT],
        on_request: Callable[[InT], None],
        outbox: Outbox[OutT],
    ) -> None:
        try:
            async for request in requests:
                await self._throttle.acquire()
                on_request(request)
        finally:
            outbox.close()

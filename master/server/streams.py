"""The open streams of agents and frameworks, with their send queues and timeouts."""

import asyncio
import itertools
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Coroutine
from contextlib import aclosing
from typing import Final, TypeVar

import grpc

from trimast.process.event_loop import Throttle

MESSAGES_MAX: Final = 100_000
BATCH_MAX: Final = 100
"""Encoding takes about 0.03 ms per message, and blocks the other streams."""
SILENT_BATCH_REST_S: Final = 0.02
"""The pause after a part of a long response that sent nothing, and so is paced by no reader."""


class Outbox[MessageT]:
    """A bounded queue. `put` never blocks, and a single `batches` loop drains the queue.

    Attributes:
        overflowed: The queue was full and a message was lost, so the stream must be closed.
    """

    # A leader has an outbox for each agent, and most are empty. An empty deque takes 0.7 KiB, and
    # an `asyncio.Event` contains one, so this uses lists and a future.
    def __init__(self, messages_max: int = MESSAGES_MAX) -> None:
        self._messages: list[MessageT] = []
        self._messages_max = messages_max
        self._taken = 0
        self._marks: list[tuple[int, Callable[[], None]]] = []
        self._changed: asyncio.Future[None] | None = None
        self._is_closed = False
        self.overflowed = False

    def put(self, message: MessageT) -> None:
        """Queue a message.

        Do nothing if the stream is closed, which the leader learns separately.
        """
        if self._is_closed:
            return
        if len(self._messages) >= self._messages_max:
            self.overflowed = True
            self._messages.clear()
            self.close()
            return
        self._messages.append(message)
        self._wake()

    def when_drained(self, callback: Callable[[], None]) -> None:
        """Call `callback` once all queued messages are written, unless the stream closes first."""
        self._marks.append((self._taken + len(self._messages), callback))
        self._wake()

    def close(self) -> None:
        """Close the stream after the remaining messages are written."""
        self._is_closed = True
        self._wake()

    async def batches(self) -> AsyncIterator[list[MessageT]]:
        """Yield the queued messages in bounded batches until the outbox is closed."""
        while True:
            if not self._messages:
                self._run_callbacks()  # The callbacks may add messages.
            if not self._messages:
                if self._is_closed:
                    return
                if self._marks:
                    await asyncio.sleep(SILENT_BATCH_REST_S)
                else:
                    self._changed = asyncio.get_running_loop().create_future()
                    await self._changed
                continue
            batch = self._messages[:BATCH_MAX]
            del self._messages[:BATCH_MAX]
            self._taken += len(batch)
            yield batch
            self._run_callbacks()

    def _run_callbacks(self) -> None:
        """Run the callbacks that are due, but not those that they add."""
        due = [callback for position, callback in self._marks if position <= self._taken]
        del self._marks[: len(due)]
        for callback in due:
            callback()

    def _wake(self) -> None:
        if self._changed is not None and not self._changed.done():
            self._changed.set_result(None)


InT = TypeVar("InT")


class SlowReader(Exception):
    """The client left too many messages unread, so its stream was closed."""


class Streams[OutT]:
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

    def listen(self, number: int) -> AsyncGenerator[list[OutT]]:
        """Yield outgoing messages in batches until the stream is closed.

        Raises:
            SlowReader: The client does not read.
        """
        outbox: Outbox[OutT] = Outbox()
        self._outboxes[number] = outbox
        return self._drain(number, outbox)

    async def _drain(self, number: int, outbox: Outbox[OutT]) -> AsyncGenerator[list[OutT]]:
        try:
            async for batch in outbox.batches():
                await self._throttle.acquire()
                yield batch
            if outbox.overflowed:
                raise SlowReader
        finally:
            del self._outboxes[number]

    async def exchange(
        self,
        number: int,
        requests: AsyncIterator[InT],
        on_request: Callable[[InT], Awaitable[None]],
    ) -> AsyncGenerator[list[OutT]]:
        """Handle incoming messages, and yield outgoing ones, until either side closes the stream.

        Args:
            on_request: Handles one incoming message at a time; may raise to end the stream.

        Raises:
            SlowReader: The client does not read.
            Exception: Whatever `on_request` raises.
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
        on_request: Callable[[InT], Awaitable[None]],
        outbox: Outbox[OutT],
    ) -> None:
        try:
            async for request in requests:
                await self._throttle.acquire()
                await on_request(request)
        finally:
            outbox.close()


class ReadAhead(AsyncIterator[InT]):
    """The messages of a stream, of which a task reads the first before anybody asks for it.

    The task and its message are freed once that is taken, since a stream may last for months.

    Args:
        read_first: Returns the first message, or None if the stream has ended.
    """

    def __init__(
        self, read_first: Coroutine[None, None, InT | None], rest: AsyncIterator[InT]
    ) -> None:
        self._first: asyncio.Task[InT | None] | None = asyncio.create_task(read_first)
        self._rest = aiter(rest)

    async def __anext__(self) -> InT:
        if self._first is None:
            return await anext(self._rest)
        message = await self._first
        if message is None:
            raise StopAsyncIteration
        self._first = None
        return message

    def cancel(self) -> None:
        """Stop waiting for the first message."""
        if self._first is not None:
            self._first.cancel()


FIRST_MESSAGE_TIMEOUT_S: Final = 10.0


class IdleStreamError(Exception):
    """The first message did not arrive. The error message is returned to the client.

    Attributes:
        code: A status that makes clients reconnect.
    """

    def __init__(self, code: grpc.StatusCode, text: str) -> None:
        super().__init__(text)
        self.code = code


class IdleStreams:
    """Closes streams of agents and frameworks that send no first message.

    Each open stream counts towards the limit of its kind (`CallLimits`). Clients that open streams
    without using them must not lock out others.

    One instance holds the idle streams of one kind, oldest first.

    Args:
        first_message: The name of the expected message, for error messages.
    """

    def __init__(self, first_message: str, *, timeout_s: float = FIRST_MESSAGE_TIMEOUT_S) -> None:
        self._first_message = first_message
        self._timeout_s = timeout_s
        self._waiting: dict[asyncio.Timeout, None] = {}

    def __len__(self) -> int:
        return len(self._waiting)

    async def with_deadline(self, messages: AsyncIterator[InT]) -> AsyncIterator[InT]:
        """Yield all `messages`, with a deadline for the first one.

        Raises:
            IdleStreamError: The first message did not arrive in time, or the stream was evicted.
        """
        deadline = asyncio.timeout(self._timeout_s)
        try:
            async with deadline:
                self._waiting[deadline] = None
                first = await anext(messages, None)
            if deadline not in self._waiting:
                # An eviction cancels this task only in the next event loop iteration, and the
                # message came first. Another stream has the slot, so this one exceeds the limit.
                raise self._build_error(is_evicted=True)
        except TimeoutError:
            raise self._build_error(is_evicted=deadline not in self._waiting) from None
        finally:
            self._waiting.pop(deadline, None)
        if first is None:
            return
        yield first
        del first, deadline  # This frame lives as long as the stream.
        async for message in messages:
            yield message

    def evict_oldest(self) -> bool:
        """Close the stream that has been idle the longest. Return False if there is none."""
        if not self._waiting:
            return False
        deadline = next(iter(self._waiting))
        del self._waiting[deadline]
        if not deadline.expired():
            deadline.reschedule(asyncio.get_running_loop().time())
        return True

    def _build_error(self, *, is_evicted: bool) -> IdleStreamError:
        if is_evicted:
            return IdleStreamError(
                grpc.StatusCode.RESOURCE_EXHAUSTED,
                f"no {self._first_message} arrived, and another client needed the connection",
            )
        return IdleStreamError(
            grpc.StatusCode.DEADLINE_EXCEEDED,
            f"no {self._first_message} arrived within {self._timeout_s:.0f} s: it must be"
            " the first message of the stream",
        )

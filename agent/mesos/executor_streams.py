"""Queues messages for executors, one queue for each. A slow executor never blocks the agent."""

import asyncio
from collections.abc import Callable
from typing import Final

from trimast.agent.core.effects import CloseExecutorStream, SendToExecutor
from trimast.agent.core.executor_messages import ExecutorMessage

QUEUED_MAX: Final = 10_000
"""The queue limit. Beyond it, the stream is closed and the executor must subscribe again."""


class ExecutorStream:
    """The message queue of one connection."""

    def __init__(self) -> None:
        self._queue: asyncio.Queue[ExecutorMessage | None] = asyncio.Queue(QUEUED_MAX + 1)
        self.is_over = False

    def put(self, message: ExecutorMessage) -> None:
        if self.is_over:
            return
        if self._queue.qsize() >= QUEUED_MAX:
            self.close()
        else:
            self._queue.put_nowait(message)

    def close(self) -> None:
        """Close the stream after all queued messages."""
        if not self.is_over:
            self.is_over = True
            self._queue.put_nowait(None)

    async def take(self, timeout_s: float) -> ExecutorMessage | None:
        """Return the next message, or None at the end of the stream. Raises TimeoutError."""
        if not self._queue.empty():
            return self._queue.get_nowait()  # A timer would cost more than the message.
        return await asyncio.wait_for(self._queue.get(), timeout_s)


class ExecutorStreams:
    def __init__(self) -> None:
        self._streams: dict[int, ExecutorStream] = {}
        self._opened = 0

    def open(self, submit: Callable[[int], None]) -> tuple[int, ExecutorStream]:
        """Open a stream, and return it with its id.

        Args:
            submit: Called with the stream's id once the stream can accept messages.
        """
        self._opened += 1
        stream_id = self._opened
        stream = self._streams[stream_id] = ExecutorStream()
        submit(stream_id)
        return stream_id, stream

    def drop(self, stream_id: int) -> None:
        self._streams.pop(stream_id, None)

    def perform(self, effect: SendToExecutor | CloseExecutorStream) -> None:
        stream = self._streams.get(effect.stream_id)
        if stream is None:
            return  # The executor has disconnected meanwhile.
        if isinstance(effect, SendToExecutor):
            stream.put(effect.message)
        else:
            stream.close()

    def close(self) -> None:
        for stream in self._streams.values():
            stream.close()

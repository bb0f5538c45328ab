"""Closes streams of agents and frameworks that send no first message.

Each open stream counts towards the limit of its kind (`CallLimits`). Clients that open streams
without using them must not lock out others.
"""

import asyncio
from collections.abc import AsyncIterator
from typing import Final, TypeVar

import grpc

FIRST_MESSAGE_TIMEOUT_S: Final = 10.0

InT = TypeVar("InT")


class IdleStreamError(Exception):
    """The first message did not arrive. The error message is returned to the client.

    Attributes:
        code: A status that makes clients reconnect.
    """

    def __init__(self, code: grpc.StatusCode, text: str) -> None:
        super().__init__(text)
        self.code = code


class IdleStreams:
    """The open streams of one kind that have not sent a first message, oldest first.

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
        except TimeoutError:
            raise self._build_error(is_evicted=deadline not in self._waiting) from None
        finally:
            self._waiting.pop(deadline, None)
        if first is None:
            return
        yield first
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

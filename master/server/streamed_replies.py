"""Limits concurrent streamed replies, and disconnects slow readers."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any, Final, Protocol

import structlog
from google.protobuf.message import Message

from trimast.auth.principal import current_principal
from trimast.net.server.call_limits import ClientCalls, usable_limit
from trimast.process.fair_slots import NoFreeSlot

log = structlog.get_logger()

READ_TIMEOUT_S: Final = 30.0
"""The time that a client has to read one message."""


class ReplyStream(Protocol):
    """The destination of a reply."""

    def peer(self) -> str: ...

    async def write(self, message: Any, /) -> None: ...


class ReplyAborted(Exception):
    """Too many replies are in progress, or the client reads too slowly."""


class StreamedReplies:
    """A concurrency limit for one kind of streamed reply.

    Args:
        what: The plural name of these replies, for error messages.
        limit: The maximum number of concurrent replies. Each keeps replaced records in memory.
    """

    def __init__(self, what: str, limit: int) -> None:
        self._what = what
        self._limit = limit
        self._clients = ClientCalls(pool_size=limit)
        self._in_flight = 0

    @asynccontextmanager
    async def one_reply(self, stream: ReplyStream) -> AsyncIterator[None]:
        """Wrap a whole reply, whose messages are sent with `write`. Raises ReplyAborted."""
        if self._in_flight >= usable_limit(current_principal(), self._limit):
            raise ReplyAborted(
                f"{self._limit} {self._what} are in progress already; try again later"
            )
        self._in_flight += 1
        try:
            with self._clients.counting(current_principal()):
                yield
        except NoFreeSlot as too_many:
            raise ReplyAborted(str(too_many)) from None
        except TimeoutError:
            log.warning("slow_reader_disconnected", peer=stream.peer())
            raise ReplyAborted("the client reads too slowly") from None
        finally:
            self._in_flight -= 1


async def write(stream: ReplyStream, message: Message) -> None:
    """Write one message, or raise TimeoutError if the client does not read it."""
    async with asyncio.timeout(READ_TIMEOUT_S):
        await stream.write(message)

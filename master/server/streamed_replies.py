"""Limits concurrent streamed gRPC replies, and disconnects slow readers."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any, Final

import grpc
import grpc.aio
import structlog
from google.protobuf.message import Message

from trimast.auth.call_limits import ClientCalls, usable_limit
from trimast.auth.principal import current_principal
from trimast.master.server.grpc_status import abort
from trimast.process.fair_slots import NoFreeSlot

log = structlog.get_logger()

_Context = grpc.aio.ServicerContext[Any, Any]

READ_TIMEOUT_S: Final = 30.0
"""The time that a client has to read one message."""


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
    async def one_reply(self, context: _Context) -> AsyncIterator[None]:
        """Wrap a whole reply, whose messages are sent with `write`.

        The call is aborted if the limit is reached, or if the client reads too slowly.
        """
        if self._in_flight >= usable_limit(current_principal(), self._limit):
            await abort(
                context,
                grpc.StatusCode.RESOURCE_EXHAUSTED,
                f"{self._limit} {self._what} are in progress already; try again later",
            )
        self._in_flight += 1
        try:
            with self._clients.counting(current_principal()):
                yield
        except NoFreeSlot as too_many:
            await abort(context, grpc.StatusCode.RESOURCE_EXHAUSTED, str(too_many))
        except TimeoutError:
            log.warning("slow_reader_disconnected", peer=context.peer())
            await abort(context, grpc.StatusCode.RESOURCE_EXHAUSTED, "the client reads too slowly")
        finally:
            self._in_flight -= 1


async def write(context: _Context, message: Message) -> None:
    """Write one message, or raise TimeoutError if the client does not read it."""
    async with asyncio.timeout(READ_TIMEOUT_S):
        await context.write(message)

"""Limits replies that are streamed in many messages, and disconnects slow readers."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any, Final

import grpc
import grpc.aio
import structlog
from google.protobuf.message import Message

from master.edge.aborting import abort
from trimast.edge.access.client_calls import ClientCalls, TooManyCalls, usable_limit
from trimast.edge.access.principal import current_principal

log = structlog.get_logger()

READ_TIMEOUT_S: Final = 30.0
"""Time for a client to read one message."""

_Context = grpc.aio.ServicerContext[Any, Any]


class StreamedReplies:
    """
    Args:
        what: name of these replies, in the plural.
        most: limit of concurrent replies: each keeps replaced records in memory.
    """

    def __init__(self, what: str, most: int) -> None:
        self._what = what
        self._most = most
        self._clients = ClientCalls(max(1, most // 2))
        self._under_way = 0

    @asynccontextmanager
    async def one_reply(self, context: _Context) -> AsyncIterator[None]:
        """Wrap a whole reply, whose messages are sent with `write`.

        Aborts the call beyond the limit, or if the client reads too slowly.
        """
        if self._under_way >= usable_limit(current_principal(), self._most):
            await abort(
                context,
                grpc.StatusCode.RESOURCE_EXHAUSTED,
                f"{self._most} {self._what} are in progress already; try again later",
            )
        self._under_way += 1
        try:
            with self._clients.counting(current_principal()):
                yield
        except TooManyCalls as too_many:
            await abort(context, grpc.StatusCode.RESOURCE_EXHAUSTED, str(too_many))
        except TimeoutError:
            log.warning("slow_reader_cut_off", peer=context.peer())
            await abort(context, grpc.StatusCode.RESOURCE_EXHAUSTED, "the client reads too slowly")
        finally:
            self._under_way -= 1


async def write(context: _Context, message: Message) -> None:
    """
    Raises:
        TimeoutError: the client does not read.
    """
    async with asyncio.timeout(READ_TIMEOUT_S):
        await context.write(message)

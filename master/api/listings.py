"""Streams listings in batches, directly or through a follower, and disconnects slow readers."""

import asyncio
from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Any, Final, Generic, TypeVar

import grpc
import grpc.aio
import structlog
from google.protobuf.message import Message

from master.server.grpc_status import abort
from master.server.leader_check import LeaderCheck
from protos.trimast.v1 import cluster_pb2_grpc
from trimast.auth.call_limits import ClientCalls, TooManyCalls, usable_limit
from trimast.auth.principal import current_principal
from trimast.net.grpc_channel import open_channel
from trimast.net.messages import in_batches
from trimast.process.event_loop import Slice, rest

log = structlog.get_logger()

LISTINGS_MAX: Final = 20
"""The maximum number of concurrent listings. Each holds its unsent rows, 8 MB for a million
tasks.
"""
BATCH_ROWS_MAX: Final = 500

RowT = TypeVar("RowT", bound=Message)

_Context = grpc.aio.ServicerContext[Any, Any]


@dataclass(frozen=True, slots=True)
class RowSource(Generic[RowT]):
    """The rows of one listing.

    Attributes:
        rows: Yields None for a record that was examined but filtered out.
        batch: Creates the message for a batch of rows.
    """

    rows: Iterator[RowT | None]
    batch: Callable[[list[RowT]], Message]


class ListingSender:
    def __init__(self) -> None:
        self._replies = StreamedReplies("listings", LISTINGS_MAX)
        # Only one listing runs at a time, so that many of them cannot block the event loop.
        self._lock = asyncio.Lock()

    async def send(self, context: _Context, begin: Callable[[], RowSource[RowT]]) -> None:
        """Stream a listing to the client.

        Args:
            begin: Called once this listing holds the lock. All rows reflect the state at that
                moment.
        """
        async with self._replies.one_reply(context):
            listing = await self._begin(begin)
            has_sent, has_more = False, True
            while has_more:
                batch, has_more = await self._next_batch(listing.rows)
                for rows in in_batches(batch):
                    await write(context, listing.batch(rows))
                    has_sent = True
            if not has_sent:
                await write(context, listing.batch([]))

    async def _begin(self, begin: Callable[[], RowSource[RowT]]) -> RowSource[RowT]:
        async with self._lock:
            current = Slice()
            listing = begin()
            if current.is_over:
                await rest()
        return listing

    async def _next_batch(self, rows: Iterator[RowT | None]) -> tuple[list[RowT], bool]:
        """Return the next rows, possibly none, and whether more may follow."""
        batch: list[RowT] = []
        async with self._lock:
            current = Slice()
            for row in rows:
                if row is not None:
                    batch.append(row)
                if current.is_over or len(batch) == BATCH_ROWS_MAX:
                    break
            else:
                return batch, False
            await rest()
        return batch, True


def message_of(kind: Callable[..., RowT], row: Any) -> RowT:
    """Convert a row to a protobuf message.

    Args:
        kind: The message type, which has the same fields as the row.
        row: A slotted dataclass. `asdict` would make a deep copy, which takes five times as long.
    """
    return kind(**{name: getattr(row, name) for name in row.__slots__})


FORWARDED_MAX = 20


ReplyT = TypeVar("ReplyT", bound=Message)


class LeaderProxy:
    """A proxy to the leader.

    Forwarded requests must not set `ask_leader`, or they could loop during a failover.
    """

    def __init__(self, leader_check: LeaderCheck) -> None:
        self._leader_check = leader_check
        self._replies = StreamedReplies("forwarded listings", FORWARDED_MAX)

    async def stream(
        self,
        context: _Context,
        call: Callable[[cluster_pb2_grpc.ClusterStub], AsyncIterable[Message]],
    ) -> None:
        """Forward all replies of the leader."""
        async with self._replies.one_reply(context), self._leader(context) as leader:
            async for reply in call(leader):
                await write(context, reply)

    async def once(
        self,
        context: _Context,
        call: Callable[[cluster_pb2_grpc.ClusterStub], Awaitable[ReplyT]],
    ) -> ReplyT:
        async with self._leader(context) as leader:
            return await call(leader)

    @asynccontextmanager
    async def _leader(self, context: _Context) -> AsyncIterator[cluster_pb2_grpc.ClusterStub]:
        """Connect to the leader.

        Abort the call if no leader is known, or if the forwarded call fails.
        """
        leader_check = self._leader_check
        leader_id = leader_check.replicated_log.status().leader_id
        leader = leader_check.directory.find(leader_id)
        if leader is None or leader_id == leader_check.directory.own_id:
            await leader_check.redirect(context)
        try:
            async with open_channel(leader.grpc, leader_check.directory.identity) as channel:
                yield cluster_pb2_grpc.ClusterStub(channel)
        except grpc.aio.AioRpcError as error:
            route = f"{leader_id}, through {leader_check.directory.own_id}"
            await abort(context, error.code(), f"{route}: {error.details()}")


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
        self._clients = ClientCalls(max(1, limit // 2))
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
        except TooManyCalls as too_many:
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

"""Confirms or transfers leadership, and redirects gRPC clients to the leader.

Reads are linearizable: a leader confirms its leadership with a quorum before it serves a listing.
Before a planned shutdown it transfers its leadership, so that no follower waits for a timeout.
"""

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable
from contextlib import aclosing
from functools import partial
from typing import Any, NoReturn, TypeVar

import grpc
import grpc.aio
import structlog
from msgspec import Struct

from trimast.master.server.grpc_status import abort
from trimast.master.server.leadership import ActiveLeader, Leadership
from trimast.master.server.peers import PeerDirectory
from trimast.master.server.streams import IdleStreamError, SlowReader, Streams
from trimast.net.grpc.messages import BadMessage
from trimast.replication.health import ElectionCause
from trimast.replication.replicated_log import ReadReady, ReplicatedLog, TransferOutcome

log = structlog.get_logger()

LEADER_HINT = "trimast-leader"
"""The key of the trailing metadata that holds the leader's gRPC address, if it is known."""

_Context = grpc.aio.ServicerContext[Any, Any]
InT = TypeVar("InT")
OutT = TypeVar("OutT")


class LeaderCheck(Struct, frozen=True):
    leadership: Leadership
    directory: PeerDirectory
    replicated_log: ReplicatedLog

    async def leader_or_redirect(self, context: _Context) -> ActiveLeader:
        """Return the active leader. On a follower, abort the call with a redirect to the leader."""
        leader = self.leadership.leader
        if leader is None:
            await self.redirect(context)
        return leader

    async def is_confirmed(self) -> bool:
        """Return whether a quorum confirms this leader. A deposed leader may have stale state."""
        return isinstance(await await_callback(self.replicated_log.read), ReadReady)

    async def redirect(self, context: _Context) -> NoReturn:
        leader_id = self.replicated_log.status().leader_id
        leader = self.directory.find(leader_id)
        own_id = self.directory.own_id
        if leader is None or leader_id == own_id:
            await abort(
                context,
                grpc.StatusCode.FAILED_PRECONDITION,
                f"{own_id} is not the leader, and knows of none",
            )
        await abort(
            context,
            grpc.StatusCode.FAILED_PRECONDITION,
            f"{own_id} is not the leader; ask {leader_id} at {leader.grpc}",
            trailing_metadata=((LEADER_HINT, leader.grpc),),
        )

    async def exchange(
        self,
        streams: Streams[OutT],
        number: int,
        leader: ActiveLeader,
        requests: AsyncIterator[InT],
        on_request: Callable[[InT], Awaitable[None]],
        context: _Context,
    ) -> AsyncGenerator[list[OutT]]:
        """Run `Streams.exchange`, and abort the call with a matching gRPC status on errors."""
        try:
            async with aclosing(streams.exchange(number, requests, on_request)) as batches:
                async for batch in batches:
                    yield batch
        except BadMessage as error:
            log.warning("invalid_message", peer=context.peer(), error=str(error))
            await abort(context, grpc.StatusCode.INVALID_ARGUMENT, str(error))
        except IdleStreamError as idle:
            log.debug("idle_stream_closed", peer=context.peer())
            await abort(context, idle.code, str(idle))
        except SlowReader:
            log.warning("slow_reader_disconnected", peer=context.peer())
            await abort(context, grpc.StatusCode.RESOURCE_EXHAUSTED, "the client reads too slowly")
        if self.leadership.leader is not leader:
            await abort(
                context,
                grpc.StatusCode.UNAVAILABLE,
                f"{self.directory.own_id} is no longer the leader",
            )


async def transfer_leadership(
    replicated_log: ReplicatedLog,
    *,
    to: str | None = None,
    cause: ElectionCause = ElectionCause.REQUESTED,
) -> TransferOutcome:
    """Transfer leadership. This returns within one election timeout, unless the log has failed."""
    return await await_callback(partial(replicated_log.transfer_leadership, to, cause=cause))


async def transfer_before_shutdown(replicated_log: ReplicatedLog, *, within_s: float) -> str:
    """Transfer leadership if this master is the leader, and return the outcome."""
    if not replicated_log.status().leading:
        return TransferOutcome.NOT_LEADING
    try:
        async with asyncio.timeout(within_s):
            return await transfer_leadership(replicated_log, cause=ElectionCause.SHUTDOWN)
    except TimeoutError:
        return TransferOutcome.TIMED_OUT


async def await_callback[ResultT](start: Callable[[Callable[[ResultT], None]], None]) -> ResultT:
    """Call `start` with a callback, and return the value that is passed to the callback."""
    future: asyncio.Future[ResultT] = asyncio.get_running_loop().create_future()

    def on_result(result: ResultT) -> None:
        if not future.done():  # The future is already done if the waiting task was cancelled.
            future.set_result(result)

    start(on_result)
    return await future

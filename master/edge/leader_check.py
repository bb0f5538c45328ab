"""Checks that this master is the leader, and otherwise redirects gRPC clients."""

from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing
from dataclasses import dataclass
from typing import Any, NoReturn, TypeVar

import grpc
import grpc.aio
import structlog

from master.edge.aborting import abort
from master.edge.callbacks import await_callback
from master.edge.directory import Directory
from master.edge.leadership import ActiveLeader, Leadership
from master.edge.silent_streams import IdleStreamError
from master.edge.streams import SlowReader, Streams
from replication.replicated_log import ReadReady, ReplicatedLog
from trimast.edge.wire.bad_message import BadMessage

log = structlog.get_logger()

LEADER_HINT = "trimast-leader"
"""The key of the trailing metadata that holds the leader's gRPC address, if it is known."""

_Context = grpc.aio.ServicerContext[Any, Any]
InT = TypeVar("InT")
OutT = TypeVar("OutT")


@dataclass(frozen=True, slots=True)
class LeaderCheck:
    leadership: Leadership
    directory: Directory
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
        on_request: Callable[[InT], None],
        context: _Context,
    ) -> AsyncGenerator[list[OutT], None]:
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

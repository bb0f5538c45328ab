"""Forwards listings to the leader, for clients that can only reach this follower."""

from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from typing import Any, TypeVar

import grpc.aio
from google.protobuf.message import Message

from master.edge.aborting import abort
from master.edge.leader_check import LeaderCheck
from master.edge.streamed_replies import StreamedReplies, write
from protos.trimast.v1 import cluster_pb2_grpc
from trimast.edge.grpc_channel import open_channel

FORWARDED_MAX = 20

_Context = grpc.aio.ServicerContext[Any, Any]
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

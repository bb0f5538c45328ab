"""Sends a query to every master, for state that is local to each."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from typing import TypeVar

import grpc.aio

from protos.trimast.v1 import access_pb2_grpc, cluster_pb2
from trimast.cli.asking_leader import connect_to_leader
from trimast.cli.connecting import Masters
from trimast.edge.grpc_channel import open_channel

ReplyT = TypeVar("ReplyT")
Query = Callable[[access_pb2_grpc.AccessStub], Awaitable[ReplyT]]


async def fetch_members(masters: Masters) -> dict[str, cluster_pb2.Member]:
    """Return all masters by id, as the leader knows them."""
    async with connect_to_leader(masters) as leader:
        request = cluster_pb2.ListMembersRequest()
        members = (await leader.ListMembers(request, timeout=masters.timeout_s)).members
    return {each.id: each for each in members}


async def query_masters(
    members: Mapping[str, cluster_pb2.Member], query: Query[ReplyT]
) -> dict[str, ReplyT | None]:
    """Return the reply of each master, or None for a master that does not respond."""
    replies = await asyncio.gather(*(_query_master(each.grpc, query) for each in members.values()))
    return dict(zip(members, replies, strict=True))


async def _query_master(address: str, query: Query[ReplyT]) -> ReplyT | None:
    async with open_channel(address, None) as channel:
        try:
            return await query(access_pb2_grpc.AccessStub(channel))
        except grpc.aio.AioRpcError:
            return None

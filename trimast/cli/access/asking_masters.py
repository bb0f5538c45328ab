"""Asks every master the same question, since each answers it only for itself."""

import asyncio
from collections.abc import Awaitable, Callable, Mapping
from typing import TypeVar

import grpc.aio

from protos.trimast.v1 import access_pb2_grpc, cluster_pb2
from trimast.cli.asking_leader import the_leader
from trimast.cli.connecting import Masters
from trimast.edge.grpc_channel import open_channel

ReplyT = TypeVar("ReplyT")
Question = Callable[[access_pb2_grpc.AccessStub], Awaitable[ReplyT]]


async def members_of(masters: Masters) -> dict[str, cluster_pb2.Member]:
    """All masters by id, as the leader knows them."""
    async with the_leader(masters) as leader:
        request = cluster_pb2.ListMembersRequest()
        members = (await leader.ListMembers(request, timeout=masters.timeout_s)).members
    return {each.id: each for each in members}


async def ask_each(
    members: Mapping[str, cluster_pb2.Member], question: Question[ReplyT]
) -> dict[str, ReplyT | None]:
    """The answer of each master; None if it does not answer."""
    replies = await asyncio.gather(*(_ask(each.grpc, question) for each in members.values()))
    return dict(zip(members, replies, strict=True))


async def _ask(address: str, question: Question[ReplyT]) -> ReplyT | None:
    async with open_channel(address, None) as channel:
        try:
            return await question(access_pb2_grpc.AccessStub(channel))
        except grpc.aio.AioRpcError:
            return None

"""Connects a command to the leader over gRPC, for bulk transfers."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from random import Random
from typing import Final

from trimast.cli.connection import Masters
from trimast.cli.unreachable_leader import LeaderUnreachable, find_hidden_leader
from trimast.net.leader_finder import LeaderAddress, LeaderFinder, NoLeader
from trimast.protos.trimast.v1 import cluster_pb2, cluster_pb2_grpc

POLL_TIMEOUT_S: Final = 2.0


@asynccontextmanager
async def connect_to_leader(masters: Masters) -> AsyncIterator[cluster_pb2_grpc.ClusterStub]:
    """Connect to the leader over gRPC.

    Raises:
        NoLeader: No leader was found within the timeout.
        LeaderUnreachable: There is a leader, but this machine cannot reach it.
    """
    finder = LeaderFinder(masters.addresses, random=Random(), identity=masters.own_identity())
    try:
        leader = await _find_leader(finder, masters)
        yield cluster_pb2_grpc.ClusterStub(finder.channel(leader.grpc))
    finally:
        await finder.close()


async def poll_masters(
    finder: LeaderFinder, masters: Masters
) -> dict[str, cluster_pb2.GetLeaderReply | None]:
    """Return the reply of each master, or None, by address; see `LeaderFinder.poll`."""
    if masters.is_patient:
        return await finder.poll(masters.timeout_s, masters.timeout_s)
    return await finder.poll(min(POLL_TIMEOUT_S, masters.timeout_s) or POLL_TIMEOUT_S)


async def _diagnose_no_leader(error: NoLeader, masters: Masters) -> Exception:
    """Return LeaderUnreachable if one of these masters follows a leader, otherwise `error`."""
    if error.is_refusal:
        return error
    finder = LeaderFinder(masters.addresses, random=Random(), identity=masters.own_identity())
    try:
        hidden = await find_hidden_leader(finder)
    finally:
        await finder.close()
    if hidden is None:
        return error
    return LeaderUnreachable(str(hidden))


async def _find_leader(finder: LeaderFinder, masters: Masters) -> LeaderAddress:
    try:
        return await finder.find(masters.timeout_s)
    except NoLeader as error:
        raise await _diagnose_no_leader(error, masters) from None

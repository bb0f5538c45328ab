"""Connects a command to the leading master."""

import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from random import Random
from typing import Final, TypeVar

import click
import grpc.aio

from protos.trimast.v1 import cluster_pb2, cluster_pb2_grpc
from trimast.cli.connection import Masters
from trimast.cli.unreachable_leader import LeaderUnreachable, find_hidden_leader
from trimast.net.failover import Outcome, Request, submit_to_leader
from trimast.net.leader_finder import LeaderAddress, LeaderFinder, NoLeader

LEADER_SEARCH_S: Final = 2.0
"""Time to search for the leader before querying a follower. It is longer than an election."""
POLL_TIMEOUT_S: Final = 2.0

ReplyT = TypeVar("ReplyT")


@asynccontextmanager
async def connect_to_leader(masters: Masters) -> AsyncIterator[cluster_pb2_grpc.ClusterStub]:
    """Connect to the leader, for reads and for requests that must not be retried.

    Use `send_to_leader` for all other requests.

    Raises:
        NoLeader: no leader was found within the timeout.
        LeaderUnreachable: there is a leader, but this machine cannot reach it.
    """
    async with leader_channel(masters) as channel:
        yield cluster_pb2_grpc.ClusterStub(channel)


@asynccontextmanager
async def leader_channel(masters: Masters) -> AsyncIterator[grpc.aio.Channel]:
    """Open a channel to the leader, for any service. Raises like `connect_to_leader`."""
    finder = LeaderFinder(masters.addresses, random=Random(), identity=masters.own_identity())
    try:
        leader = await _find_leader(finder, masters)
        yield finder.channel(leader.grpc)
    finally:
        await finder.close()


async def send_to_leader(
    masters: Masters,
    order: Request[ReplyT],
    find_outcome: Request[ReplyT | Outcome] | None = None,
) -> ReplyT:
    """Send a write request, retrying across failovers; see `submit_to_leader`.

    Raises:
        NoLeader, LeaderUnreachable: see `connect_to_leader`.
    """
    finder = LeaderFinder(masters.addresses, random=Random(), identity=masters.own_identity())
    try:
        return await submit_to_leader(finder, order, find_outcome, timeout_s=masters.timeout_s)
    except NoLeader as error:
        raise await diagnose_no_leader(error, masters) from None
    finally:
        await finder.close()


@asynccontextmanager
async def connect_to_leader_or_follower(
    masters: Masters,
) -> AsyncIterator[cluster_pb2_grpc.ClusterStub]:
    """Connect to the leader, or to a follower if this machine cannot reach the leader.

    The follower forwards requests that set `ask_leader`.

    Raises:
        NoLeader: no leader was found within the timeout.
    """
    finder = LeaderFinder(masters.addresses, random=Random(), identity=masters.own_identity())
    try:
        address = await _leader_or_follower(finder, masters.timeout_s)
        yield cluster_pb2_grpc.ClusterStub(finder.channel(address))
    finally:
        await finder.close()


async def poll_masters(
    finder: LeaderFinder, masters: Masters
) -> dict[str, cluster_pb2.GetLeaderReply | None]:
    """Return the reply of each master, or None, by address; see `LeaderFinder.poll`."""
    if masters.is_patient:
        return await finder.poll(masters.timeout_s, masters.timeout_s)
    return await finder.poll(min(POLL_TIMEOUT_S, masters.timeout_s) or POLL_TIMEOUT_S)


async def diagnose_no_leader(error: NoLeader, masters: Masters) -> Exception:
    """Return LeaderUnreachable if one of these masters follows a leader, otherwise `error`."""
    if error.is_refusal:
        return error
    finder = LeaderFinder(masters.addresses, random=Random(), identity=masters.own_identity())
    try:
        hidden = await find_hidden_leader(finder)
    finally:
        await finder.close()
    return error if hidden is None else LeaderUnreachable(str(hidden))


async def _leader_or_follower(finder: LeaderFinder, timeout_s: float) -> str:
    """Return the address to query. Poll followers repeatedly, as they may have no leader yet."""
    deadline_s = time.monotonic() + timeout_s
    while True:
        try:
            return (await finder.find(min(LEADER_SEARCH_S, deadline_s - time.monotonic()))).grpc
        except NoLeader as error:
            hidden = await find_hidden_leader(finder)
            if hidden is not None:
                follower, address = min(hidden.followers.items())
                click.echo(f"trimast: {hidden}; forwarding through {follower}", err=True)
                return address
            if error.is_refusal or time.monotonic() >= deadline_s:
                raise


async def _find_leader(finder: LeaderFinder, masters: Masters) -> LeaderAddress:
    try:
        return await finder.find(masters.timeout_s)
    except NoLeader as error:
        raise await diagnose_no_leader(error, masters) from None

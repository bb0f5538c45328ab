"""Connects a command to the leading master."""

import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from random import Random
from typing import Final, TypeVar

import click
import grpc.aio

from protos.trimast.v1 import cluster_pb2_grpc
from trimast.cli.connecting import Masters
from trimast.cli.hidden_leader import LeaderOutOfReach, hidden_leader
from trimast.edge.leader_finder import LeaderAddress, LeaderFinder, NoLeader
from trimast.edge.next_leader import Outcome, Request, order_leader
from trimast.jobs.client import JobClient

PATIENCE_S: Final = 2.0
"""Time to search for the leader; then a follower answers. Longer than an election."""

ReplyT = TypeVar("ReplyT")


@asynccontextmanager
async def the_leader(masters: Masters) -> AsyncIterator[cluster_pb2_grpc.ClusterStub]:
    """For requests that only read, and those that must not be repeated; `ordered` is for others.

    Raises:
        NoLeader: no master leads within the timeout.
        LeaderOutOfReach: there is a leader, but this machine cannot reach it.
    """
    async with leader_channel(masters) as channel:
        yield cluster_pb2_grpc.ClusterStub(channel)


@asynccontextmanager
async def leader_channel(masters: Masters) -> AsyncIterator[grpc.aio.Channel]:
    """For other services than `Cluster`. Raises like `the_leader`."""
    finder = LeaderFinder(masters.addresses, random=Random(), identity=masters.own_identity())
    try:
        leader = await _found(finder, masters.timeout_s)
        yield finder.channel(leader.grpc)
    finally:
        await finder.close()


async def ordered(
    masters: Masters,
    order: Request[ReplyT],
    became: Request[ReplyT | Outcome] | None = None,
) -> ReplyT:
    """Send a request that changes something, also across a failover: see `order_leader`.

    Raises:
        NoLeader, LeaderOutOfReach: as `the_leader`.
    """
    finder = LeaderFinder(masters.addresses, random=Random(), identity=masters.own_identity())
    try:
        return await order_leader(finder, order, became, timeout_s=masters.timeout_s)
    except NoLeader as error:
        raise await explained(error, finder.addresses) from None
    finally:
        await finder.close()


@asynccontextmanager
async def the_leader_or_a_follower(
    masters: Masters,
) -> AsyncIterator[cluster_pb2_grpc.ClusterStub]:
    """The leader, or a follower that forwards requests with `ask_leader` if the leader is
    unreachable from this machine.

    Raises:
        NoLeader: no master leads within the timeout.
    """
    finder = LeaderFinder(masters.addresses, random=Random(), identity=masters.own_identity())
    try:
        address = await _leader_or_follower(finder, masters.timeout_s)
        yield cluster_pb2_grpc.ClusterStub(finder.channel(address))
    finally:
        await finder.close()


@asynccontextmanager
async def job_client(masters: Masters) -> AsyncIterator[JobClient]:
    """
    Raises:
        NoLeader, LeaderOutOfReach: as `the_leader`.
    """
    try:
        async with open_job_client(masters) as client:
            yield client
    except NoLeader as error:
        raise await explained(error, masters.addresses) from None


def open_job_client(masters: Masters) -> JobClient:
    return JobClient(
        masters.addresses,
        masters.timeout_s,
        is_local=masters.is_local,
        identity=masters.own_identity(),
    )


async def explained(error: NoLeader, addresses: tuple[str, ...]) -> Exception:
    """LeaderOutOfReach if one of these masters follows a leader; otherwise `error` itself."""
    finder = LeaderFinder(addresses, random=Random())
    try:
        hidden = await hidden_leader(finder)
    finally:
        await finder.close()
    return error if hidden is None else LeaderOutOfReach(str(hidden))


async def _leader_or_follower(finder: LeaderFinder, timeout_s: float) -> str:
    """Followers are asked again and again: they may be slow, or have no leader yet."""
    end_s = time.monotonic() + timeout_s
    while True:
        try:
            return (await finder.find(min(PATIENCE_S, end_s - time.monotonic()))).grpc
        except NoLeader as error:
            hidden = await hidden_leader(finder)
            if hidden is not None:
                follower, address = min(hidden.followers.items())
                click.echo(f"trimast: {hidden}; {follower} asks it for you", err=True)
                return address
            if error.is_refusal or time.monotonic() >= end_s:
                raise


async def _found(finder: LeaderFinder, timeout_s: float) -> LeaderAddress:
    try:
        return await finder.find(timeout_s)
    except NoLeader as error:
        raise await explained(error, finder.addresses) from None

"""Waits until a follower reports the next leader."""

import asyncio
import itertools
from random import Random
from typing import Final

import grpc.aio

from protos.trimast.v1 import cluster_pb2
from trimast.edge.leader_finder import LeaderAddress, LeaderFinder
from trimast.model.backoff import retry_delay_ms

ASK_AGAIN_S: Final = 600.0
"""Timeout of one call, since firewalls may drop idle connections."""
FIRST_WAIT_MS: Final = 200
MOST_WAIT_MS: Final = 30_000
CONNECT_WITHIN_S: Final = 5.0
"""After a failover, agents that need another connection open it within this time, at random: the
first moments are for the links to the new leader."""


async def wait_for_later_epoch(finder: LeaderFinder, leader: LeaderAddress) -> None:
    """Return when a master reports an epoch after that of `leader`.

    One call is open at a time, to any master except the leader. Masters of older releases do not
    support the call: if there are only such, this waits until it is cancelled.
    """
    random = Random()
    for attempt in itertools.count():
        others = [address for address in finder.addresses if address != leader.grpc]
        connected = [address for address in finder.connected() if address in others]
        if not connected:
            await asyncio.sleep(random.uniform(0, CONNECT_WITHIN_S))
        left = [address for address in others if address not in connected]
        for address in (*connected, *random.sample(left, len(left))):
            if await _watch_master(finder, address, leader.epoch):
                return
        wait_ms = retry_delay_ms(attempt, random, first_ms=FIRST_WAIT_MS, most_ms=MOST_WAIT_MS)
        await asyncio.sleep(wait_ms / 1000)


async def _watch_master(finder: LeaderFinder, address: str, epoch: int) -> bool:
    """Watch one master until it reports a later epoch. Return False if the call fails."""
    stub = finder.stub(address)
    while True:
        try:
            async with asyncio.timeout(ASK_AGAIN_S):
                reply = await stub.WatchLeader(cluster_pb2.WatchLeaderRequest(epoch=epoch))
        except TimeoutError:
            continue
        except grpc.aio.AioRpcError:
            return False
        return reply.epoch > epoch

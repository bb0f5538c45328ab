"""Connections of simulated agents, each with a certificate of its own or without."""

import asyncio
import json
from collections.abc import Iterable, Iterator
from pathlib import Path
from random import Random
from typing import Final

import grpc.aio

from protos.trimast.v1 import cluster_pb2, cluster_pb2_grpc
from trimast.model.identity import MASTER_HOST
from trimast.net.failover import CONNECT_WITHIN_S
from trimast.net.grpc_channel import CHANNEL_OPTIONS
from trimast.net.leader_finder import LeaderAddress

_OWN_CONNECTION: Final = ("grpc.use_local_subchannel_pool", 1)


def credentials_in(path: Path) -> Iterator[grpc.ChannelCredentials]:
    """
    Args:
        path: JSON file with the authority, and certificate and key of each agent, all in PEM.
    """
    authority, agents = json.loads(path.read_text(encoding="ascii"))
    for certificate, key in agents:
        yield grpc.ssl_channel_credentials(authority.encode(), key.encode(), certificate.encode())


class FollowerLink:
    """The connection over which a real agent waits for the next leader. If the follower becomes the
    leader, the agent uses it for its link."""

    def __init__(self, credentials: grpc.ChannelCredentials | None, random: Random) -> None:
        self._credentials = credentials
        self._random = random
        self._address = ""
        self._channel: grpc.aio.Channel | None = None
        self._watching: asyncio.Task[None] | None = None

    def channel_to(self, leader: str) -> grpc.aio.Channel:
        """The channel for the link: this connection, or a new one."""
        channel = self._channel
        if channel is None or self._address != leader:
            return open_link(leader, self._credentials)
        self._address, self._channel = "", None
        return channel

    def watch(self, leader: LeaderAddress, masters: Iterable[str]) -> None:
        if self._watching is not None:
            self._watching.cancel()
        others = [address for address in masters if address != leader.grpc]
        self._watching = asyncio.create_task(self._watch(leader.epoch, others))

    async def _watch(self, epoch: int, others: list[str]) -> None:
        while others:
            if self._channel is None:
                await asyncio.sleep(self._random.uniform(0, CONNECT_WITHIN_S))
                self._address = self._random.choice(others)
                self._channel = open_link(self._address, self._credentials)
            request = cluster_pb2.WatchLeaderRequest(epoch=epoch)
            try:
                await cluster_pb2_grpc.ClusterStub(self._channel).WatchLeader(request)
                return
            except grpc.aio.AioRpcError:
                await self._channel.close()
                self._channel = None


def open_link(address: str, credentials: grpc.ChannelCredentials | None) -> grpc.aio.Channel:
    options = (*CHANNEL_OPTIONS, _OWN_CONNECTION)
    if credentials is None:
        return grpc.aio.insecure_channel(address, options=options)
    name = ("grpc.ssl_target_name_override", MASTER_HOST)
    return grpc.aio.secure_channel(address, credentials, options=(*options, name))

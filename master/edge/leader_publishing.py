"""Publishes the leading master to ZooKeeper clients, as masters of Mesos do in ZooKeeper.

Frameworks with an address like zk://m1:2181,m2:2181/mesos then work without a ZooKeeper.
"""

import asyncio
import socket
from contextlib import suppress
from typing import Final

import structlog

from master.edge.leader_check import LeaderCheck
from master.edge.master_info import info_of
from master.edge.peers_text import host_and_port
from master.registry.state import RegistryState
from trimast.edge.clock import monotonic_ms
from trimast.edge.mesos.json_writing import message_to_json
from trimast.edge.zookeeper.nodes import Nodes, nodes_for
from trimast.edge.zookeeper.server import ZooKeeperServer

log = structlog.get_logger()

CHECK_S: Final = 1.0
LEADERLESS_MAX_MS: Final = 5_000
"""A master that knows no leader for so long sends its clients to the others."""


class LeaderPublishing:
    """
    Args:
        registry: names the leader of each epoch.
    """

    def __init__(
        self, leader_check: LeaderCheck, registry: RegistryState, server: ZooKeeperServer
    ) -> None:
        self._leader_check = leader_check
        self._registry = registry
        self._server = server
        self._epoch_begun = asyncio.Event()

    def epoch_begun(self) -> None:
        self._epoch_begun.set()

    async def keep(self) -> None:
        """Runs until it is cancelled."""
        published = Nodes()
        known_ms = monotonic_ms()
        while True:
            if self._leader_check.replicated_log.status().leader_id is not None:
                known_ms = monotonic_ms()
            if monotonic_ms() - known_ms > LEADERLESS_MAX_MS:
                published = Nodes()
                self._server.disconnect_all()
            elif self._registry.epoch > published.epoch:
                published = await self._nodes()
                await self._server.publish(published)
            with suppress(TimeoutError):
                async with asyncio.timeout(CHECK_S):
                    await self._epoch_begun.wait()
            self._epoch_begun.clear()

    async def _nodes(self) -> Nodes:
        epoch, leader_id = self._registry.epoch, self._registry.leader_id
        leader = self._leader_check.directory.find(leader_id)
        if leader_id is None or leader is None or not leader.http:
            return Nodes(epoch)
        info = info_of(leader_id, leader.http, await _ip_of(host_and_port(leader.http)[0]))
        return nodes_for(epoch, message_to_json(info))


async def _ip_of(host: str) -> str:
    """Some clients use nothing but the IP address. "" if the name is unknown here."""
    try:
        found = await asyncio.get_running_loop().getaddrinfo(host, None, family=socket.AF_INET)
    except OSError as error:
        log.warning("leader_name_unknown", host=host, error=str(error))
        return ""
    return str(found[0][4][0])

"""Publishes the leader to ZooKeeper clients, in the format that Mesos masters use.

Frameworks with an address like zk://m1:2181,m2:2181/mesos therefore work without ZooKeeper.
"""

import asyncio
import socket
from contextlib import suppress
from typing import Final

import structlog

from trimast.master.mesos.master_info import info_of
from trimast.master.registry.state import RegistryState
from trimast.master.server.leader_check import LeaderCheck
from trimast.mesos.json_writer import message_to_json
from trimast.mesos.zookeeper.nodes import Nodes, nodes_for
from trimast.mesos.zookeeper.server import ZooKeeperServer
from trimast.model.addresses import split_host_port
from trimast.process.clock import monotonic_ms

log = structlog.get_logger()

CHECK_S: Final = 1.0
LEADERLESS_MAX_MS: Final = 5_000
"""After this long without a leader, a master disconnects its clients so that they try other
masters.
"""


class LeaderPublisher:
    """A publisher of the current leader.

    Args:
        registry: The registry, which names the leader of each epoch.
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

    async def run(self) -> None:
        """Publish each new leader. Run until cancelled."""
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
        epoch = self._registry.epoch
        leader_id = self._registry.leader_id
        leader = self._leader_check.directory.find(leader_id)
        if leader_id is None or leader is None or not leader.http:
            return Nodes(epoch)
        info = info_of(leader_id, leader.http, await _resolve_ip(split_host_port(leader.http)[0]))
        return nodes_for(epoch, message_to_json(info))


async def _resolve_ip(host: str) -> str:
    """Return the host's IP address, which some clients require, or "" if the lookup fails."""
    try:
        found = await asyncio.get_running_loop().getaddrinfo(host, None, family=socket.AF_INET)
    except OSError as error:
        log.warning("leader_name_unresolved", host=host, error=str(error))
        return ""
    return str(found[0][4][0])

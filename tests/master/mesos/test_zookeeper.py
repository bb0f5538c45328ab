"""Masters publish each new leader, and send clients away while they know none."""

import asyncio
import json
from typing import Any

import pytest

from tests.harness.master.fake_leadership import M1, M2, Log, a_leader_check
from trimast.master.mesos import zookeeper as subject
from trimast.master.mesos.zookeeper import LeaderPublisher
from trimast.master.registry.state import RegistryState
from trimast.mesos.zookeeper.nodes import GROUP, Nodes


class Server:
    """Records what it is told; None if clients are sent away."""

    def __init__(self) -> None:
        self.told: asyncio.Queue[Nodes | None] = asyncio.Queue()

    async def publish(self, nodes: Nodes) -> None:
        self.told.put_nowait(nodes)

    def disconnect_all(self) -> None:
        self.told.put_nowait(None)


def test_each_leader_is_published_and_its_absence_too(monkeypatch: pytest.MonkeyPatch) -> None:
    async def story() -> None:
        log, registry, server = Log(M2), RegistryState(epoch=1, leader_id=M2), Server()
        stand_in: Any = server
        publishing = LeaderPublisher(a_leader_check(log), registry, stand_in)
        keeping = asyncio.create_task(publishing.run())
        try:
            for epoch, leader, ip in ((1, M2, "10.0.0.2"), (2, M1, "10.0.0.1")):
                registry.epoch, registry.leader_id = epoch, leader
                publishing.epoch_begun()
                nodes = await server.told.get()
                assert nodes is not None
                info = json.loads(nodes.data[f"{GROUP}/json.info_{epoch:010d}"])
                assert info["address"] == {"hostname": ip, "ip": ip, "port": 5050}
                assert (info["id"], info["pid"]) == (leader, f"master@{ip}:5050")
            log.leader_id = None
            monkeypatch.setattr(subject, "LEADERLESS_MAX_MS", -1)
            publishing.epoch_begun()
            assert await server.told.get() is None
            log.leader_id = M1
            monkeypatch.undo()
            publishing.epoch_begun()
            again = await server.told.get()
            assert again is not None
            assert again.epoch == 2
        finally:
            keeping.cancel()

    asyncio.run(story())

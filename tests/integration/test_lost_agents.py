"""Operators see at once that an agent is lost: in the listing and in the leader's log."""

import asyncio

import pytest

from tests.harness.clients.command import trimast
from tests.harness.cluster.local_cluster import StartCluster
from trimast.local.cluster_file import ClusterFile
from trimast.local.lifecycle import cluster_in, kill_member, revive

pytestmark = pytest.mark.long


async def agent_states(cluster: ClusterFile) -> list[str]:
    ended = await trimast("agents", "--json", "--dir", str(cluster.directory))
    assert ended.code == 0, ended.err
    return [row["state"] for row in ended.document]


def test_a_killed_agent_is_disconnected_until_it_is_back(start_cluster: StartCluster) -> None:
    # No timeout expires, so only the closed connection can tell the leader.
    cluster = start_cluster(masters=1, agents=1, settings="[master]\nagent_timeout_ms = 600000\n")

    async def story() -> None:
        assert await agent_states(cluster) == ["active"]
        await asyncio.to_thread(kill_member, cluster_in(cluster.directory), "a1")
        async with asyncio.timeout(60):
            while await agent_states(cluster) != ["disconnected"]:
                pass
        [log] = cluster.directory.rglob("m1*.log")
        [line] = [
            line
            for line in log.read_text(encoding="utf-8").splitlines()
            if "agent_disconnected" in line
        ]
        for part in ("agent_id=", "hostname=127.0.0.1", "tasks=0", "its connection was closed"):
            assert part in line
        await revive(cluster.directory)
        assert await agent_states(cluster) == ["active"]

    asyncio.run(story())

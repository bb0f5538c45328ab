"""Agents reach the followers but not the leader: another master leads, and tasks run again."""

import asyncio

import pytest

from tests.harness.clients.command import trimast
from tests.harness.cluster.local_cluster import StartCluster
from trimast.local import startup
from trimast.local.cluster_file import Agent, ClusterFile, Master
from trimast.local.failover import leader_of

pytestmark = pytest.mark.long

HIDDEN = "m1"
OUT_OF_REACH = "127.0.0.1:1"


def hide_from_agents(monkeypatch: pytest.MonkeyPatch) -> None:
    """Hides the address of one master from agents; other masters return a wrong one."""
    master_arguments, agent_arguments = startup.master_arguments, startup.agent_arguments

    def grpc_of_hidden(cluster: ClusterFile) -> str:
        return next(master.grpc for master in cluster.masters if master.id == HIDDEN)

    def misled(cluster: ClusterFile, master: Master) -> list[str]:
        address = f"/{grpc_of_hidden(cluster)}/"
        return [
            each.replace(address, f"/{OUT_OF_REACH}/") for each in master_arguments(cluster, master)
        ]

    def ignorant(cluster: ClusterFile, agent: Agent) -> list[str]:
        address = grpc_of_hidden(cluster)
        return [each.replace(address, OUT_OF_REACH) for each in agent_arguments(cluster, agent)]

    monkeypatch.setattr(startup, "master_arguments", misled)
    monkeypatch.setattr(startup, "agent_arguments", ignorant)


def test_another_master_leads_soon(
    start_cluster: StartCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    hide_from_agents(monkeypatch)
    cluster = start_cluster(masters=3, agents=2)
    address = ("--dir", str(cluster.directory))

    async def story() -> None:
        if (await leader_of(cluster, 10)).id != HIDDEN:
            moved = await trimast("transfer-leader", *address, "--to", HIDDEN)
            assert moved.code == 0, moved.err
        async with asyncio.timeout(60):
            while (await leader_of(cluster, 10)).id == HIDDEN:  # noqa: ASYNC110 - it tells nobody
                await asyncio.sleep(0.1)
        run = await trimast("run", *address, "--", "true")
        assert run.code == 0, run.err
        log = (cluster.directory / "logs" / f"{HIDDEN}.log").read_text(encoding="utf-8")
        assert "agents_partitioned_from_leader" in log

    asyncio.run(story())

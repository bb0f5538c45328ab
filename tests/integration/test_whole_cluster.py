"""All masters or all agents are killed: tasks keep running, and the registry is complete
afterwards."""

import asyncio

import pytest

from tests.harness.cluster.local_cluster import StartCluster
from tests.harness.cluster.long_task import TaskHolder, all_started, driver_for
from trimast.cli.connection import Masters
from trimast.local.cluster_file import ClusterFile
from trimast.local.lifecycle import bring_down, cluster_in, kill_member, revive
from trimast.local.processes import is_alive, launchers_under

Rows = tuple[list[str], list[str], list[str]]


async def registry_of_leader(cluster: ClusterFile) -> Rows:
    masters = Masters(tuple(cluster.master_addresses), 10)
    with masters.api() as api:
        frameworks = list(api.list("/v1/frameworks", completed=True))
        agents, tasks = list(api.list("/v1/agents")), list(api.list("/v1/tasks", completed=True))
    return (
        sorted(f"{row['id']} {row['state']} {row['used']}" for row in agents),
        sorted(f"{row['id']} {row['used']}" for row in frameworks),
        sorted(f"{row['id']} {row['state']} {row['agent_id']} {row['fence']}" for row in tasks),
    )


def test_killed_agents_find_their_tasks_again(quorum: ClusterFile) -> None:
    async def story() -> None:
        holder = TaskHolder(6, quorum.directory / "long.ledger")
        async with asyncio.timeout(60), driver_for(holder, quorum):
            processes = await all_started(holder)
            before = await registry_of_leader(quorum)
            for agent in quorum.agents:
                kill_member(cluster_in(quorum.directory), agent.id)
            await revive(quorum.directory)
            assert await registry_of_leader(cluster_in(quorum.directory)) == before
            holder.assert_untouched(processes)

    asyncio.run(story())


@pytest.mark.long
def test_down_also_stops_the_tasks_of_killed_agents(start_cluster: StartCluster) -> None:
    cluster = start_cluster(masters=1, agents=2)

    async def story() -> None:
        holder = TaskHolder(4, cluster.directory / "long.ledger")
        async with asyncio.timeout(60), driver_for(holder, cluster) as driver:
            processes = await all_started(holder)
            kill_member(cluster_in(cluster.directory), cluster.agents[0].id)
            driver.stop(failover=True)
        assert len(list(launchers_under(cluster.directory))) == 2
        assert all(is_alive(starts[0]) for starts in processes.values())
        bring_down(cluster.directory, grace_s=5)
        assert not any(is_alive(starts[0]) for starts in processes.values())
        assert list(launchers_under(cluster.directory)) == []

    asyncio.run(story())


@pytest.mark.long
def test_a_cluster_continues_after_all_masters_were_killed(
    start_cluster: StartCluster,
) -> None:
    cluster = start_cluster(masters=3, agents=2)

    async def story() -> None:
        holder = TaskHolder(6, cluster.directory / "long.ledger")
        async with asyncio.timeout(60), driver_for(holder, cluster):
            processes = await all_started(holder)
            before = await registry_of_leader(cluster)
            for master in cluster.masters:
                kill_member(cluster_in(cluster.directory), master.id)
            holder.again.clear()
            await revive(cluster.directory)
            assert await registry_of_leader(cluster_in(cluster.directory)) == before
            await holder.again.wait()
            holder.assert_untouched(processes)

    asyncio.run(story())

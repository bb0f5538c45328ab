"""One master of three is short of disk space: the others lead, and all tasks run."""

import asyncio
import dataclasses

import pytest

from tests.harness.clients.command import trimast
from tests.harness.cluster.local_cluster import StartCluster
from trimast.local.cluster_file import ClusterFile, Master, save
from trimast.local.failover import leader_of
from trimast.local.lifecycle import cluster_in, kill_member, start_one
from trimast.local.processes import start_detached
from trimast.local.startup import log_of, master_arguments

pytestmark = pytest.mark.long

SHORT = "m2"
MORE_THAN_ANY_DISK = 1 << 60
TASKS = 30


def start_short_of_space(cluster: ClusterFile) -> None:
    """The required reserve is larger than any disk."""
    kill_member(cluster, SHORT)
    master = cluster.member(SHORT)
    assert isinstance(master, Master)
    arguments = [*master_arguments(cluster, master), f"--disk-reserve-bytes={MORE_THAN_ANY_DISK}"]
    process = start_detached("trimast.master", arguments, log_of(cluster, master))
    save(cluster.replaced(dataclasses.replace(master, process=process)))


def test_all_tasks_run_however_often_the_leader_is_killed(start_cluster: StartCluster) -> None:
    cluster = start_cluster(masters=3, agents=1)
    start_short_of_space(cluster)
    address = ("--dir", str(cluster.directory))

    async def disks() -> dict[str, str]:
        return {r["id"]: r["disk"] for r in (await trimast("masters", *address, "--json")).document}

    async def story() -> None:
        async with asyncio.timeout(60):
            while (await disks())[SHORT] != "nearly full":  # noqa: ASYNC110 - it tells nobody
                await asyncio.sleep(0.1)
        for _ in range(4):
            leader = await leader_of(cluster, 10)
            assert leader.id != SHORT
            kill_member(cluster_in(cluster.directory), leader.id)
            start_one(cluster_in(cluster.directory), leader.id)
            run = await trimast("run", *address, "--json", "--count", str(TASKS), "--", "true")
            assert run.code == 0, run.err
            assert run.document["job"]["done"] == TASKS
        refused = await trimast("transfer-leader", *address, "--to", SHORT)
        assert refused.code != 0
        assert "short of disk space" in refused.err

    asyncio.run(story())

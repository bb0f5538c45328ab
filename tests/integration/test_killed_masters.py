"""Kills masters at any time: acknowledged writes are on every master afterwards."""

import asyncio
import itertools
from random import Random

from tests.harness.cluster.local_cluster import StartCluster
from tests.harness.cluster.registry_client import RegistryClient, until_all_have
from trimast.local.cluster_file import ClusterFile
from trimast.local.lifecycle import cluster_in, kill_member, revive, start_one
from trimast.local.processes import is_alive

KILLS = 12
SEED = 20
WRITES_PER_KILL_MIN = 4


async def write_while_masters_die(cluster: ClusterFile, random: Random) -> list[str]:
    """Writes while leaders and followers are killed at random times. A quorum always remains."""
    client = RegistryClient(cluster)
    killing_is_over = asyncio.Event()
    acknowledgements = asyncio.Semaphore(0)

    async def write_on() -> None:
        for number in itertools.count():
            if killing_is_over.is_set():
                return
            if await client.write(f"w-{number}"):
                acknowledgements.release()

    async def kill_on() -> None:
        for _ in range(KILLS):
            await asyncio.sleep(random.uniform(0.0, 0.7))
            current = cluster_in(cluster.directory)
            dead = [m for m in current.masters if not is_alive(m.process)]
            if dead:
                start_one(current, dead[0].id)
            else:
                # On a busy machine, the kills could otherwise outrun the restarts.
                for _ in range(WRITES_PER_KILL_MIN):
                    await acknowledgements.acquire()
                kill_member(current, random.choice(current.masters).id)
        killing_is_over.set()

    try:
        async with asyncio.timeout(90), asyncio.TaskGroup() as group:
            group.create_task(write_on())
            group.create_task(kill_on())
    finally:
        await client.close()
    return client.acknowledged


async def read_back(cluster: ClusterFile, wanted: set[str]) -> None:
    client = RegistryClient(cluster)
    try:
        async with asyncio.timeout(30):
            await until_all_have(client, cluster, wanted)
    finally:
        await client.close()


def test_every_acknowledged_write_outlives_any_kill(start_cluster: StartCluster) -> None:
    cluster = start_cluster(masters=3, agents=0)
    acknowledged = asyncio.run(write_while_masters_die(cluster, Random(SEED)))
    assert len(acknowledged) > 20
    asyncio.run(revive(cluster.directory))
    asyncio.run(read_back(cluster_in(cluster.directory), set(acknowledged)))
    # Then all masters are killed and restarted, so only their disks count.
    for master in cluster_in(cluster.directory).masters:
        kill_member(cluster_in(cluster.directory), master.id)
    asyncio.run(revive(cluster.directory))
    asyncio.run(read_back(cluster_in(cluster.directory), set(acknowledged)))


def test_a_single_master_keeps_what_it_acknowledged(small_cluster: ClusterFile) -> None:
    async def write_some() -> list[str]:
        client = RegistryClient(small_cluster)
        try:
            for number in range(20):
                assert await client.write(f"w-{number}")
        finally:
            await client.close()
        return client.acknowledged

    acknowledged = asyncio.run(write_some())
    kill_member(cluster_in(small_cluster.directory), "m1")
    asyncio.run(revive(small_cluster.directory))
    asyncio.run(read_back(cluster_in(small_cluster.directory), set(acknowledged)))

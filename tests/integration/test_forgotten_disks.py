"""A master whose disk was emptied, damaged or replaced by an old copy rejoins by itself."""

import asyncio
import os
import shutil
import signal
from collections.abc import Callable
from pathlib import Path

import pytest

from tests.harness.cluster.disasters import trimast
from tests.harness.cluster.local_cluster import StartCluster
from tests.harness.cluster.membership_changes import members_by, start, voters
from tests.harness.cluster.registry_client import RegistryClient, until_all_have
from trimast.local.failover import leader_of
from trimast.local.lifecycle import cluster_in, kill_member, revive
from trimast.local.startup import log_of

pytestmark = pytest.mark.long


def _emptied(directory: Path, victim: str) -> None:
    kill_member(cluster_in(directory), victim)
    shutil.rmtree(directory / victim)


def _flipped(directory: Path, victim: str) -> None:
    """Flip a bit in the middle of the log."""
    kill_member(cluster_in(directory), victim)
    [log] = (directory / victim).glob("*.wal")
    data = bytearray(log.read_bytes())
    # The newest file of the log ends in zeros.
    data[len(data.rstrip(b"\0")) // 2] ^= 4
    log.write_bytes(data)


def _copy_of_an_earlier_life(directory: Path, victim: str) -> None:
    kill_member(cluster_in(directory), victim)
    shutil.copytree(directory / victim, directory / "copy")
    start(directory, victim)
    trimast("run", "--dir", str(directory), "--", "true")
    asyncio.run(revive(directory))
    _put_back(directory, victim)


def _copy_of_the_same_life(directory: Path, victim: str) -> None:
    """Like the snapshot of a running virtual machine."""
    process = cluster_in(directory).member(victim)
    assert process is not None
    assert process.process is not None
    os.kill(process.process.pid, signal.SIGSTOP)
    shutil.copytree(directory / victim, directory / "copy")
    os.kill(process.process.pid, signal.SIGCONT)
    trimast("run", "--dir", str(directory), "--", "true")
    asyncio.run(revive(directory))
    _put_back(directory, victim)


def _put_back(directory: Path, victim: str) -> None:
    kill_member(cluster_in(directory), victim)
    shutil.rmtree(directory / victim)
    shutil.move(directory / "copy", directory / victim)


@pytest.mark.parametrize(
    ("forget", "says"),
    [
        (_emptied, "configuration_started"),
        (_flipped, "damage_set_aside"),
        (_copy_of_an_earlier_life, "own_disk_is_an_old_copy"),
        (_copy_of_the_same_life, "own_disk_is_an_old_copy"),
    ],
)
def test_a_master_with_a_lost_disk_rejoins_by_itself(
    start_cluster: StartCluster, forget: Callable[[Path, str], None], says: str
) -> None:
    cluster = start_cluster(masters=3, agents=1)
    directory = cluster.directory

    async def story() -> None:
        client = RegistryClient(cluster)
        async with asyncio.timeout(90):
            leader = await leader_of(cluster, 10)
            victim = next(master for master in cluster.masters if master.id != leader.id)
            for number in range(20):
                await client.write(f"before-{number}")
            before = await members_by(cluster, victim.id)
            assert before.votes
            assert before.configuration == 1
            await asyncio.to_thread(forget, directory, victim.id)
            log_size = log_of(cluster, victim).stat().st_size
            start(directory, victim.id)
            while True:
                now = await members_by(cluster, victim.id)
                if now.votes and now.disk_id != before.disk_id:
                    break
                await asyncio.sleep(0.05)
            assert now.configuration > before.configuration
            assert await asyncio.to_thread(voters, directory) == ["m1", "m2", "m3"]
            assert says in log_of(cluster, victim).read_text(encoding="utf-8")[log_size:]
            # The master votes again: without another one, these two still work.
            kill_member(cluster_in(directory), (await leader_of(cluster, 10)).id)
            while not await client.write("after"):
                pass
            start_dead = await revive(directory)
            assert len(start_dead) == 1
            await until_all_have(client, cluster, set(client.acknowledged))
        await client.close()

    asyncio.run(story())

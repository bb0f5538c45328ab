"""Instances in ranges run once each, whichever process is killed meanwhile."""

import asyncio
import signal
from contextlib import suppress
from functools import partial
from pathlib import Path

import psutil
import pytest

from tests.harness.cluster.local_cluster import StartCluster
from tests.harness.conditions import eventually
from trimast.jobs import submit
from trimast.local.failover import leader_of
from trimast.local.lifecycle import cluster_in, kill_member, revive
from trimast.local.processes import LAUNCHER_NAME, ProcessIdentity, launchers_under, send

VICTIMS = ("launchers", "a1", "launchers", "leader", "launchers", "a2") * 2
BETWEEN_KILLS = 400
COUNT = 3 * BETWEEN_KILLS * len(VICTIMS) // 2


def is_child_of_keeper(process: ProcessIdentity) -> bool:
    """Tell a launcher from a new task, which has the launcher's name until its first exec."""
    with suppress(psutil.NoSuchProcess):
        parent = psutil.Process(process.pid).parent()
        return parent is not None and parent.name() != LAUNCHER_NAME
    return False


def kill(directory: Path, victim: str) -> None:
    if victim == "launchers":
        for launcher in list(filter(is_child_of_keeper, launchers_under(directory))):
            send(launcher, signal.SIGKILL)
        return
    if victim == "leader":
        victim = asyncio.run(leader_of(cluster_in(directory), 20)).id
    kill_member(cluster_in(directory), victim)
    asyncio.run(revive(directory))


@pytest.mark.long
@pytest.mark.timeout(300)
def test_each_instance_runs_once_while_launchers_agents_and_leaders_are_killed(
    start_cluster: StartCluster, tmp_path: Path
) -> None:
    cluster = start_cluster(masters=3, agents=2)
    ran = tmp_path / "ran"
    job = submit(f"echo {{}} >> {ran}", count=COUNT, cpus=0.5, masters=cluster.master_addresses)
    for number, victim in enumerate(VICTIMS, start=1):
        assert eventually(
            partial(lambda least: ran.read_text().count("\n") >= least, number * BETWEEN_KILLS),
            retry_on=(OSError,),
        )
        kill(cluster.directory, victim)
    job.wait()
    assert sorted(map(int, ran.read_text().split())) == list(range(COUNT))

"""A cluster of `trimast init` comes back after two of its three masters have lost their disks."""

import re
import shutil
from pathlib import Path

import pytest

from tests.integration.joined_cluster import TOKEN, JoinedCluster
from trimast.cli.machines import directories
from trimast.cli.machines.startup import start


@pytest.mark.long
def test_two_new_masters_join_the_survivor(tmp_path: Path) -> None:
    cluster = JoinedCluster(tmp_path)
    try:
        for_masters, for_agents = TOKEN.findall(cluster.set_up("init", "--cluster", "prod"))
        for token in (for_masters, for_masters, for_agents):
            cluster.set_up("join", token)
        survivor, *lost, _ = cluster.machines
        for machine in (survivor, *lost):
            cluster.kill(machine)
        for machine in lost:
            shutil.rmtree(machine)
        here = directories.machine(survivor, "master")
        plan = tmp_path / "recovery.plan"
        cluster.run("recover", "plan", str(here.data), "--out", str(plan))
        cluster.run("recover", "apply", "--data-dir", str(here.data), "--plan", str(plan), "--yes")
        alone = re.sub(r"peers = .*", f'peers = ["{peer_of(here)}"]', here.settings.read_text())
        here.settings.write_text(alone)
        start(here)
        told = ""
        for machine in lost:
            where = ("--dir", str(machine), "--address", cluster.address(machine))
            told = cluster.run("join", cluster.token("master"), *where)
        assert "the masters are m1, m4, m5; the cluster tolerates 1 failure" in told
        assert cluster.run("run", "--", "echo", "again") == "again\n"
    finally:
        cluster.close()


def peer_of(here: directories.Machine) -> str:
    found = re.search(r'"(m1=[^"]+)"', here.settings.read_text())
    assert found is not None
    return found[1]

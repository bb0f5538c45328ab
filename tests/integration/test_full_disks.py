"""Disks of masters and agents fill up, and operators do what docs/guides/runbook.md says.

`test_short_of_space.py` and `test_full_agents.py` show what happens meanwhile.
"""

import json
import shutil
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.harness.cluster.joined_cluster import TOKEN, JoinedCluster
from tests.harness.conditions import eventually
from tests.harness.faults.small_disks import (
    fill_up,
    free_space,
    needs_small_disks,
    small_disk,
    use_up_inodes,
)

pytestmark = [pytest.mark.long, needs_small_disks]

DISK_MIB = 250
HOG = "dd if=/dev/zero of=big bs=1M; sleep 600"


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[JoinedCluster]:
    """Each machine has a small disk of its own."""
    cluster = JoinedCluster(tmp_path_factory.mktemp("full"))
    with ExitStack() as disks:
        for number in (1, 2, 3, 4):
            disks.enter_context(small_disk(cluster.directory / f"machine-{number}", DISK_MIB))
        try:
            for_masters, for_agents = TOKEN.findall(cluster.set_up("init"))
            for token in (for_masters, for_masters, for_agents):
                cluster.set_up("join", token)
            cluster.run("submit", "--name", "lasting", "--", "sleep", "600")
            assert eventually(lambda: "running" in cluster.run("tasks", "--json"))
            yield cluster
        finally:
            cluster.close()


def disks_of_masters(cluster: JoinedCluster) -> dict[str, str]:
    return {row["id"]: row["disk"] for row in json.loads(cluster.run("masters", "--json"))}


def log_of(machine: Path) -> str:
    return (machine / "master" / "log").read_text()


def test_another_master_leads_until_there_is_space_again(cluster: JoinedCluster) -> None:
    full = cluster.leader()
    fill_up(full)
    assert eventually(lambda: "disk_space_low" in log_of(full))
    assert eventually(lambda: cluster.leader() != full)
    assert cluster.run("run", "--", "echo", "meanwhile") == "meanwhile\n"
    free_space(full)
    assert eventually(lambda: set(disks_of_masters(cluster).values()) == {"ok"})


def test_full_masters_survive_a_failover_and_need_only_space(cluster: JoinedCluster) -> None:
    before = json.loads(cluster.run("tasks", "--json"))
    masters = cluster.machines[:3]
    for machine in masters:
        fill_up(machine)
    assert eventually(lambda: set(disks_of_masters(cluster).values()) == {"nearly full"})
    pids = {machine: cluster.pid(machine) for machine in masters}
    restarted = cluster.leader()
    cluster.restart(restarted)
    assert eventually(lambda: '"leading": true' in cluster.run("masters", "--json"))
    for machine in masters:
        free_space(machine)
    assert eventually(lambda: set(disks_of_masters(cluster).values()) == {"ok"})
    assert cluster.run("run", "--", "echo", "again") == "again\n"
    assert json.loads(cluster.run("tasks", "--json")) == before
    assert [each for each in masters if cluster.pid(each) != pids[each]] == [restarted]


def test_an_agent_is_used_again_once_the_task_that_filled_its_disk_is_gone(
    cluster: JoinedCluster,
) -> None:
    before = json.loads(cluster.run("tasks", "--json"))

    def state() -> str:
        return str(json.loads(cluster.run("agents", "--json"))[0]["state"])

    cluster.run("submit", "--name", "hog", "--memory", "600", "--", "sh", "-c", HOG)
    assert eventually(lambda: "out_of_disk" in cluster.run("job", "attempts", "hog", "--json"))
    assert eventually(lambda: state() == "active")
    assert cluster.run("run", "--", "echo", "again") == "again\n"
    assert json.loads(cluster.run("tasks", "--json")) == before


def test_a_volume_that_fills_a_disk_is_deleted_after_a_failover(cluster: JoinedCluster) -> None:
    disk = cluster.machines[3]
    cluster.log_in("mal", "developer")
    cluster.run("submit", "--wait", "--volume", "v:data:1M", "--", "true", user="mal")
    [data] = disk.rglob("volumes/roles/*/*/data")
    fill_up(data)

    def is_real_size_listed() -> bool:
        [row] = json.loads(cluster.run("volume", "list", "--json"))
        return int(row["used_bytes"] or 0) >> 20 > DISK_MIB // 2

    assert eventually(is_real_size_listed)
    use_up_inodes(disk)
    cluster.restart(cluster.leader())
    assert eventually(is_real_size_listed)
    with cluster.begin("status") as status:
        output, _ = status.communicate()
    assert "mal has" in output

    cluster.run("volume", "delete", "v", "--yes", user="mal")
    assert shutil.disk_usage(disk).free >> 20 > DISK_MIB // 2

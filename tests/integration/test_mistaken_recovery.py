"""An operator recovers a master although the other masters have a leader."""

import json
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import psutil
import pytest

from tests.harness.cluster.joined_cluster import RECOVERY_KEY, TOKEN, JoinedCluster
from tests.harness.conditions import eventually
from trimast.auth.identity_directory import masters_in

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[JoinedCluster]:
    """Three masters, of which the first is stopped, and an agent."""
    cluster = JoinedCluster(tmp_path)
    try:
        printed = cluster.set_up("init", "--cluster", "prod")
        (tmp_path / "key").write_text(RECOVERY_KEY.findall(printed)[0])
        for_masters, for_agents = TOKEN.findall(printed)
        for token in (for_masters, for_masters, for_agents):
            cluster.set_up("join", token)
        cluster.run("jobs")  # The login learns the new masters.
        cluster.run("stop", "--force", "--dir", str(cluster.machines[0]))
        yield cluster
    finally:
        cluster.close()


def force_recovery(cluster: JoinedCluster, machine: Path) -> None:
    data = str(machine / "master/data")
    plan = str(cluster.directory / "plan")
    cluster.run("recover", "plan", data, "--out", plan)
    apply = ("recover", "apply", "--data-dir", data, "--plan", plan, "--yes")
    assert "may still be running" in cluster.run(*apply, code=1)
    cluster.run(*apply, "--force")
    cluster.run("start", "--dir", str(machine))


def restore(cluster: JoinedCluster, backup: Path) -> None:
    """Replace all masters by a restored one, and check that the agent works for it."""
    *masters, agent = cluster.machines
    for machine in masters:
        cluster.run("stop", "--force", "--dir", str(machine))
    key = ("--key-file", str(cluster.directory / "key"))
    _, for_agents = TOKEN.findall(cluster.set_up("init", "--restore", str(backup), *key))
    cluster.run("join", for_agents, "--dir", str(agent), "--address", cluster.address(agent))
    assert cluster.run("run", "--cpus", "0.1", "--", "echo", "again") == "again\n"


def start_task(cluster: JoinedCluster) -> int:
    """Submit the job `newer`, and return the pid of its task."""
    report = cluster.directory / "pid"
    report.touch()
    command = ("sh", "-c", f"echo $$ >{report}; exec sleep 600")
    cluster.run("submit", "--name", "newer", "--cpus", "0.1", "--", *command)
    assert eventually(lambda: bool(report.read_text()))
    return int(report.read_text())


def test_agents_refuse_a_revoked_master(cluster: JoinedCluster) -> None:
    revoked, *_, agent = cluster.machines
    cluster.run("revoke", "master", "m1")
    pid = start_task(cluster)

    def count_refusals() -> int:
        return (agent / "agent/log").read_text().count("is the revoked master m1")

    force_recovery(cluster, revoked)
    assert eventually(lambda: count_refusals() > 0 or not psutil.pid_exists(pid))
    assert psutil.pid_exists(pid)

    refusals_before = count_refusals()
    cluster.restart(agent, "agent")
    assert eventually(lambda: count_refusals() > refusals_before)
    assert {"m2", "m3"} <= masters_in(agent / "agent/identity").keys()
    cluster.run("stop", "--force", "--dir", str(revoked))
    assert cluster.run("run", "--cpus", "0.1", "--", "echo", "still") == "still\n"
    assert psutil.pid_exists(pid)

    # The data of a revoked master remains usable if all other masters are lost.
    backup = cluster.directory / "backup"
    cluster.run("backup", "--data-dir", str(revoked / "master/data"), "--out", str(backup))
    restore(cluster, backup)


def test_a_restore_brings_back_agents_that_have_followed_a_member(cluster: JoinedCluster) -> None:
    member = cluster.machines[0]
    pid = start_task(cluster)
    force_recovery(cluster, member)
    assert eventually(lambda: not psutil.pid_exists(pid))

    cluster.run("stop", "--force", "--dir", str(member))
    backup = cluster.directory / "backup"
    cluster.run("backup", "--out", str(backup))
    restore(cluster, backup)
    assert json.loads(cluster.run("job", "show", "newer", "--json"))["job"]["name"] == "newer"


def test_the_only_voter_is_not_revoked(tmp_path: Path) -> None:
    """Its agents would refuse it, although no other master could lead."""
    with closing(JoinedCluster(tmp_path)) as cluster:
        for_masters, _ = TOKEN.findall(cluster.set_up("init", "--cluster", "prod"))
        cluster.set_up("join", for_masters)
        assert "m1 is the only voting master" in cluster.run("revoke", "master", "m1", code=1)
        cluster.run("revoke", "master", "m2")

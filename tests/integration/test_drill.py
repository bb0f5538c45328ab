"""Runs drills as an operator does, on a local cluster and on one with certificates."""

import json
import os
import re
import signal
import subprocess
import sys
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from tests.harness.cluster.joined_cluster import TOKEN, JoinedCluster, response_to
from tests.harness.cluster.local_cluster import StartCluster
from tests.harness.conditions import eventually
from trimast.local.lifecycle import cluster_in
from trimast.net.client.api_client import ApiClient
from trimast.net.drill import DRILL_PATH, TimedFault
from trimast.net.errors import Conflict

pytestmark = pytest.mark.long


def drills_of(cluster: JoinedCluster) -> list[dict[str, Any]]:
    """Return the drills, newest first."""
    drills: list[dict[str, Any]] = json.loads(cluster.run("drill", "list", "--json"))
    return drills


def check_report(output: str, rounds: int) -> None:
    report = json.loads(output)
    summary = report["summary"]
    assert len(report["rounds"]) == rounds
    assert (summary["lost"], summary["duplicated"], summary["restarted"]) == (0, 0, 0)
    assert 0 < summary["recovery_p50_s"] <= summary["recovery_p99_s"]


@pytest.mark.parametrize(
    "drill",
    [
        "kill-leader",
        "stall-disk",
        "isolate-leader --seconds 2",
        "kill-agent",
        "kill-agent --with-launcher",
    ],
)
def test_a_drill_of_a_local_cluster_affects_no_task(
    start_cluster: StartCluster, drill: str
) -> None:
    cluster = start_cluster(masters=3, agents=2)
    options = ["--dir", str(cluster.directory), "--times", "3", "--json", "--yes"]
    command = [sys.executable, "-m", "trimast.cli", "drill", *drill.split(), *options]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    check_report(done.stdout, 3)
    assert len(cluster_in(cluster.directory).alive) == 5


@pytest.mark.parametrize("fault", [TimedFault.STALL_DISK, TimedFault.ISOLATE])
def test_a_fault_excludes_other_drills_and_ends_without_its_client(
    start_cluster: StartCluster, fault: TimedFault
) -> None:
    cluster = start_cluster(masters=3, agents=1)
    with ApiClient(cluster.master_addresses, timeout_s=10) as api:
        assert eventually(lambda: not api.get(DRILL_PATH)["quorum_risk"])
        query = {"confirm": api.get(DRILL_PATH)["cluster"], str(fault): 12}
        victim = api.write("POST", DRILL_PATH, **query)["leader"]
        assert eventually(lambda: api.write("POST", "/v1/leader/confirm")["id"] != victim)
        with pytest.raises(Conflict, match="has not ended yet"):
            api.write("POST", DRILL_PATH, **query)
        assert eventually(lambda: not api.get(DRILL_PATH)["quorum_risk"])


@pytest.mark.timeout(300)
def test_an_operator_drills_the_cluster_of_the_login(tmp_path: Path) -> None:
    with closing(JoinedCluster(tmp_path)) as cluster:
        cluster.set_up("init")
        assert "at least 3 masters" in cluster.run("drill", "kill-leader", "--yes", code=1)
        for _ in range(2):
            cluster.set_up("join", cluster.token("master"))
        assert "canary job" in cluster.run("drill", "kill-leader", "--yes", code=1)
        for _ in range(2):
            cluster.set_up("join", cluster.token("agent"))
        cluster.log_in("vera", "viewer")
        cluster.log_in("otto", "operator")
        assert "vera" in cluster.run("kill-leader", "--yes", user="vera", code=1)
        assert "--yes" in cluster.run("kill-leader", user="otto", code=2)

        leader = cluster.leader()
        pid = cluster.pid(leader)
        check_report(cluster.run("kill-leader", "--yes", "--json", user="otto"), 1)
        assert cluster.pid(leader) != pid
        assert "drill: kill the leader" in cluster.run("audit", "--by", "otto")
        freeze = ("drill", "freeze-leader", "--seconds", "2", "--yes", "--json")
        check_report(cluster.run(*freeze, user="otto"), 1)
        for drill, action in (("stall-disk", "stall the disk"), ("isolate-leader", "isolate")):
            command = ("drill", drill, "--yes", "--json")
            assert "vera" in cluster.run(*command, user="vera", code=1)
            check_report(cluster.run(*command, user="otto"), 1)
            assert f"drill: {action}" in cluster.run("audit", "--by", "otto")

        with cluster.begin("drill", "kill-leader", "--yes", "--times", "100") as endless:
            assert eventually(lambda: cluster.run("audit").count("drill: kill") > 1)
            endless.send_signal(signal.SIGINT)
            endless.communicate()
        assert endless.returncode == 130
        assert eventually(lambda: not any(drill["has_canaries"] for drill in drills_of(cluster)))
        assert json.loads(cluster.run("jobs", "--completed", "--json")) == []
        assert eventually(lambda: "unreachable" not in cluster.run("masters"))


def wait_for_drill(cluster: JoinedCluster, stage: str, count: int = 1) -> dict[str, Any]:
    found: list[dict[str, Any]] = []

    def has_happened() -> bool:
        found[:] = [drill for drill in drills_of(cluster) if drill["stage"] == stage]
        return len(found) >= count

    assert eventually(has_happened, 120 + 60 * count, every_s=0.5), drills_of(cluster)
    return found[0]


def kill_canaries_until_a_drill_fails(cluster: JoinedCluster) -> bool:
    """Plant a fault if a drill is waiting for its verdict, and return whether one has failed."""
    stage = drills_of(cluster)[0]["stage"]
    if stage == "recovering":
        for task in json.loads(cluster.run("tasks", "--json")):
            if re.fullmatch(r"drill-\w+\.0\.0", task["id"]):
                with cluster.begin("task", "kill", task["id"]) as process:
                    process.communicate()  # The drill may have finished meanwhile.
    return bool(stage == "failed")


def read_metrics(cluster: JoinedCluster) -> str:
    return response_to(
        cluster, "admin", f"master {cluster.address(cluster.leader())}:5050 /metrics"
    )[1]


SCHEDULED_DRILLS = int(os.environ.get("DRILLS", "2"))


@pytest.mark.timeout(700 + 60 * SCHEDULED_DRILLS)
def test_the_cluster_drills_itself_until_a_drill_fails(tmp_path: Path) -> None:
    with closing(JoinedCluster(tmp_path, in_process=True)) as cluster:
        for_masters, for_agents = TOKEN.findall(cluster.set_up("init", "--cluster", "prod"))
        cluster.set_up("join", for_agents)
        cluster.log_in("alice", "developer")
        assert "drill_schedule" in cluster.run("config", "set", "drill_schedule", "daily", code=2)
        cluster.run("config", "set", "drill_schedule", "* * * * *")
        assert "at least 3 masters" in wait_for_drill(cluster, "skipped")["detail"]
        assert json.loads(cluster.run("jobs", "--completed", "--json")) == []

        ledger = tmp_path / "ledger"
        script = f"echo $TRIMAST_TASK_NUMBER >> {ledger}; sleep 0.5"
        load = ("--name", "load", "--count", "100000", "--cpus", "0.4", "--", "sh", "-c", script)
        cluster.run("submit", *load, user="alice")
        for _ in range(2):
            cluster.set_up("join", for_masters)
        wait_for_drill(cluster, "passed", SCHEDULED_DRILLS)
        passed = [drill for drill in drills_of(cluster) if drill["stage"] == "passed"]
        assert [drill["kind"] for drill in passed[-2:]] == ["freeze-leader", "kill-leader"]
        status = cluster.run("status")
        assert "last proven failover: " in status
        assert "12 of 12 instances ran once" in status
        assert 'duration_seconds{kind="kill-leader",stage="commit"}' in read_metrics(cluster)
        [job] = [
            job for job in json.loads(cluster.run("jobs", "--json")) if job["owner"] == "alice"
        ]
        started = ledger.read_text().split()
        assert (job["failed"], len(set(started))) == (0, len(started))
        assert job["done"] > 0

        cluster.run("config", "set", "drill_kinds", "stall-disk")
        assert eventually(lambda: kill_canaries_until_a_drill_fails(cluster), 300, every_s=0.5)
        assert "tasks were affected" in wait_for_drill(cluster, "failed")["detail"]
        assert "trimast_master_drill_failed 1.0" in read_metrics(cluster)
        with cluster.begin("status", "--json") as process:
            report = json.loads(process.communicate()[0])
        assert (process.returncode, report["drills"]["next_at_ms"]) == (1, None)
        assert "alice" in cluster.run("drill", "acknowledge", user="alice", code=1)
        assert "stall-disk" in cluster.run("drill", "acknowledge")
        assert "next drill in" in cluster.run("status")

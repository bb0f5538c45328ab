"""Runs drills as an operator does, on a local cluster and on one with certificates."""

import json
import signal
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

from tests.harness.cluster.joined_cluster import JoinedCluster
from tests.harness.cluster.local_cluster import StartCluster
from tests.harness.conditions import eventually
from trimast.local.lifecycle import cluster_in
from trimast.net.client.api_client import ApiClient
from trimast.net.drill import DRILL_PATH, TimedFault
from trimast.net.errors import Conflict

pytestmark = pytest.mark.long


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
        assert json.loads(cluster.run("jobs", "--completed", "--json")) == []
        assert eventually(lambda: "unreachable" not in cluster.run("masters"))

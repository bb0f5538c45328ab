"""Each instance of a batch job has its own 127.0.0.1."""

import os
import sys
import urllib.request
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.cluster.joined_cluster import TOKEN, JoinedCluster
from tests.harness.conditions import eventually
from tests.harness.launcher.own_network import NETWORK, enter_machine, needs_pasta

pytestmark = needs_pasta

BARE = ("--clean", "--project", "none", "--requirements", "none", "--cpus", "0.1")
SERVE = f"""
    echo $TRIMAST_TASK_NUMBER > number
    {sys.executable} -m http.server 8000 --bind 127.0.0.1 >/dev/null 2>&1 &
    until curl -sf --noproxy '*' 127.0.0.1:8000/number; do sleep 0.1; done; wait
"""


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[JoinedCluster]:
    with enter_machine():
        cluster = JoinedCluster(tmp_path_factory.mktemp("loopback"))
        cluster.network = NETWORK
        try:
            _, for_agents = TOKEN.findall(cluster.set_up("init", "--cluster", "prod"))
            cluster.set_up("join", for_agents)
            cluster.variables["TOKEN_FOR_AGENTS"] = for_agents
            yield cluster
        finally:
            cluster.close()


def test_each_instance_asks_its_own_server(cluster: JoinedCluster) -> None:
    cluster.run("submit", *BARE, "--name", "ask", "--count", "3", "--", "sh", "-c", SERVE)
    assert eventually(lambda: cluster.run("logs", "ask").split() == ["0", "1", "2"], 60)
    opener = urllib.request.build_opener(urllib.request.ProxyHandler({}))
    with cluster.begin("job", "forward", "ask", "--port", "9000", "--to", "8000") as forward:
        try:
            url = "http://127.0.0.1:9000/number"
            assert eventually(
                lambda: opener.open(url).read().strip().isdigit(), 25, retry_on=(OSError,)
            )
        finally:
            forward.terminate()
    cluster.run("cancel", "ask")


def test_a_job_may_choose_the_network_of_its_machine(cluster: JoinedCluster) -> None:
    command = ("--", "readlink", "/proc/self/ns/net")
    of_machine = os.readlink("/proc/thread-self/ns/net")
    assert cluster.run("run", *BARE, "--network", "host", *command).strip() == of_machine


def test_status_says_why_an_agent_cannot_do_it(cluster: JoinedCluster, tmp_path: Path) -> None:
    assert "Loopback" not in cluster.run("status")
    (tmp_path / "pasta").symlink_to("/bin/false")
    cluster.variables["PATH"] = f"{tmp_path}:{os.environ['PATH']}"
    cluster.set_up("join", cluster.variables.pop("TOKEN_FOR_AGENTS"))
    assert eventually(lambda: "shared by jobs on 1 agent: pasta" in cluster.run("status"), 30)

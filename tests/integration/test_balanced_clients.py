"""The command line and the SDK reach only a load balancer or a follower, with certificates."""

import json
import os
import shutil
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from urllib.request import urlopen

import pytest

from tests.harness.cluster.firewall import behind_firewall
from tests.harness.cluster.joined_cluster import TOKEN, JoinedCluster
from tests.harness.conditions import eventually
from tests.harness.programs.load_balancers import haproxy_for_masters

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(300),
    pytest.mark.skipif(os.geteuid() != 0, reason="a network namespace needs root"),
]
needs_haproxy = pytest.mark.skipif(shutil.which("haproxy") is None, reason="needs HAProxy")

PROGRAM = "import trimast.jobs; print(trimast.jobs.map(abs, [-1, -2], cpus=0.1))"


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[JoinedCluster]:
    with closing(JoinedCluster(tmp_path)) as cluster:
        for_masters, for_agents = TOKEN.findall(cluster.set_up("init", "--cluster", "prod"))
        for token in (for_masters, for_masters, for_agents):
            cluster.set_up("join", token)
        yield cluster


@pytest.fixture
def port(cluster: JoinedCluster) -> Iterator[int]:
    masters = [f"{cluster.address(machine)}:5050" for machine in cluster.machines[:3]]
    with haproxy_for_masters(masters, cluster.directory / "haproxy") as port:
        yield port


def administer(cluster: JoinedCluster, *options: str) -> None:
    """Log in, take a backup, and get the certificate of an agent."""
    cluster.run("login", cluster.token("user", "ann", "--level", "admin"), *options, user="ann")
    backup = cluster.directory / "backup"
    cluster.run("backup", "--out", str(backup), user="ann")
    assert backup.stat().st_size > 0
    where = ("--dir", str(cluster.directory / "new"), "--address", "127.0.0.1", "--no-start")
    assert "has its certificate" in cluster.run("join", cluster.token("agent"), *options, *where)


@needs_haproxy
def test_two_users_work_through_a_balancer_during_a_failover(
    cluster: JoinedCluster, port: int
) -> None:
    tokens = {user: cluster.token("user", user, "--level", "developer") for user in ("ann", "bob")}
    leader = cluster.leader()

    def work() -> None:
        for user, token in tokens.items():
            assert "cannot connect" in cluster.run("login", token, user=user, code=1)
            cluster.run("login", token, "--master", f"127.0.0.1:{port}", user=user)
        cluster.run(
            "submit", "--name", "sleeper", "--cpus", "0.1", "--", "sleep", "600", user="ann"
        )
        for _ in range(3):  # Each command reaches another master.
            refusal = cluster.run("job", "cancel", "ann/sleeper", user="bob", code=1)
            assert "belongs to ann" in refusal
        assert cluster.python(PROGRAM, user="bob") == "[1, 2]\n"

        cluster.kill(leader)
        assert cluster.run("run", "--cpus", "0.1", "--", "echo", "hi", user="bob") == "hi\n"
        assert cluster.python(PROGRAM, user="ann") == "[1, 2]\n"
        cluster.let_expire(cluster.directory / "users" / "ann" / "prod")
        cluster.run("job", "cancel", "sleeper", user="ann")

    agent = (cluster.address(cluster.machines[-1]), 5051)  # It serves the output of tasks.
    with behind_firewall([("127.0.0.1", port), agent]) as inside:
        inside.submit(work).result()


@needs_haproxy
def test_an_administrator_works_through_a_balancer(cluster: JoinedCluster, port: int) -> None:
    def work() -> None:
        cluster.run("login", "--address", f"127.0.0.1:{port}")
        administer(cluster, "--master", f"127.0.0.1:{port}")
        cluster.run("drill", "kill-leader", "--yes")

    agent = (cluster.address(cluster.machines[-1]), 5051)
    with behind_firewall([("127.0.0.1", port), agent]) as inside:
        inside.submit(work).result()


@needs_haproxy
def test_the_cluster_is_observed_through_a_balancer(cluster: JoinedCluster, port: int) -> None:
    leader = cluster.leader()

    def list_states() -> list[str]:
        return sorted(row["state"] for row in json.loads(cluster.run("masters", "--json")))

    def work() -> None:
        cluster.run("login", "--address", f"127.0.0.1:{port}")
        assert "3 of 3 masters healthy" in cluster.run("status")
        assert list_states() == ["following", "following", "leading"]
        assert "agent" in cluster.run("events", "--no-follow")
        with cluster.proxy() as url:
            for _ in range(3):
                with urlopen(f"{url}/v1/masters") as response:
                    assert len(json.load(response)["members"]) == 3
        cluster.kill(leader)
        assert eventually(lambda: list_states() == ["following", "leading", "unreachable"])

    with behind_firewall([("127.0.0.1", port)]) as inside:
        inside.submit(work).result()


def test_an_administrator_works_through_a_follower(cluster: JoinedCluster) -> None:
    follower = min(set(cluster.machines[:3]) - {cluster.leader()})
    with behind_firewall([(cluster.address(follower), 5050)]) as inside:
        inside.submit(administer, cluster).result()

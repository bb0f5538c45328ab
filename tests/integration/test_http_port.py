"""A user does everything through a firewall that admits only the HTTP ports."""

import json
import os
import re
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.cluster.firewall import behind_firewall
from tests.harness.cluster.joined_cluster import RECOVERY_KEY, TOKEN, JoinedCluster, response_to
from trimast.net.client.http_peer import HttpPeer

pytestmark = [
    pytest.mark.long,
    pytest.mark.skipif(os.geteuid() != 0, reason="a network namespace needs root"),
]


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[JoinedCluster]:
    cluster = JoinedCluster(tmp_path)
    cluster.variables["BROWSER"] = "true"
    try:
        output = cluster.set_up("init", "--cluster", "prod")
        (tmp_path / "key").write_text(RECOVERY_KEY.findall(output)[0])
        for_masters, for_agents = TOKEN.findall(output)
        for token in (for_masters, for_masters, for_agents):
            cluster.set_up("join", token)
        yield cluster
    finally:
        cluster.close()


def run_with_a_file(cluster: JoinedCluster, *options: str) -> None:
    path = cluster.directory / "input"
    path.write_bytes(os.urandom(3_000_000))
    command = ("--file", str(path), "--", "wc", "-c", "input")
    assert cluster.run("run", *options, *command, user="ann") == "3000000 input\n"


def back_up(cluster: JoinedCluster, *options: str) -> None:
    path = str(cluster.directory / "backup")
    cluster.run("backup", "--force", "--out", path, *options)
    cluster.run("backup", "--check", path, "--key-file", str(cluster.directory / "key"))


def open_the_web_ui(cluster: JoinedCluster) -> None:
    with cluster.begin("web", "--port", "0", user="ann") as web:
        try:
            assert web.stderr is not None
            address = re.findall(r"127\.0\.0\.1:\d+", web.stderr.readline())[0]
            with HttpPeer(address).connect(30) as connection:
                connection.send("GET", "/v1/permissions", timeout_s=30)
                assert json.loads(connection.receive().body)["user"] == "ann"
        finally:
            web.kill()


def use_the_cluster(cluster: JoinedCluster) -> None:
    host = cluster.address(cluster.machines[0])
    with pytest.raises(ConnectionRefusedError):
        socket.create_connection((host, 5052))

    cluster.log_in("ann", "developer")
    run_with_a_file(cluster, "--master", f"{host}:5050")
    refusal = cluster.run("jobs", "--master", f"{host}:5052", user="ann", code=2)
    assert f"with {host}:5050" in refusal  # The login knows the HTTP port.
    # The default environment would have all packages of the tests, which take minutes to install.
    program = "import trimast.jobs; print(trimast.jobs.map(abs, [-1, -2], requirements=[]))"
    assert cluster.python(program, user="ann") == "[1, 2]\n"
    assert cluster.run("events", "--no-follow", user="ann")
    open_the_web_ui(cluster)
    back_up(cluster)
    assert "back up the registry" in cluster.run("audit")

    cluster.log_in("vera", "viewer")
    assert response_to(cluster, "vera", f"master {host}:5050 /v1/files", {})[0] == 403
    for path in ("/v1/backups", "/v1/backups/local"):
        assert response_to(cluster, "ann", f"master {host}:5050 {path}", {})[0] == 403

    cluster.let_expire(cluster.directory / "users" / "ann" / "prod")
    cluster.kill(cluster.leader())
    run_with_a_file(cluster, "--timeout", "30")

    cluster.kill(cluster.leader())
    assert "knows" in cluster.run("backup", "--out", str(cluster.directory / "none"), code=3)
    back_up(cluster, "--any")


@pytest.mark.timeout(300)
def test_a_user_needs_only_the_http_ports(cluster: JoinedCluster) -> None:
    *masters, agent = map(cluster.address, cluster.machines)
    open_ports = [(agent, 5051), *((master, 5050) for master in masters)]
    with behind_firewall(open_ports) as inside:
        inside.submit(use_the_cluster, cluster).result()

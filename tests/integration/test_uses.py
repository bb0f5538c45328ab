"""Tasks reach a service through `uses` during faults, from every network, and only its owner's."""

import json
import os
import shutil
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import Final

import pytest

from tests.harness.agent.container_node import REAL_IMAGE, why_no_real_podman
from tests.harness.cluster.node_cluster import NodeCluster, start_node_cluster
from tests.harness.conditions import eventually
from tests.harness.launcher.own_network import needs_pasta
from tests.harness.programs.containers import Podman
from trimast.agent.runtime.bridge import validate_bridge_support

pytestmark = [
    pytest.mark.long,
    pytest.mark.timeout(600),
    pytest.mark.skipif(
        os.geteuid() != 0 or not all(map(shutil.which, ("ip", "cc", "busybox", "podman"))),
        reason="needs root, and make test-long",
    ),
]

SERVER: Final = """
import os, signal, sys, threading
from socketserver import StreamRequestHandler, ThreadingTCPServer
class Handler(StreamRequestHandler):
    def handle(self):
        self.wfile.write(sys.argv[1].encode())
server = ThreadingTCPServer(("", int(os.environ["PORT"])), Handler)
signal.signal(signal.SIGTERM, lambda *_: threading.Thread(target=server.shutdown).start())
server.serve_forever(0.01)
server.server_close()
"""
CLIENT: Final = """
import os, socket, time
with open("/mnt/responses", "w", buffering=1) as responses:
    while not time.sleep(0.05):
        try:
            with socket.create_connection((os.environ["DB_HOST"], os.environ["DB_PORT"])) as db:
                print(db.recv(100).decode() or "nothing", file=responses)
        except OSError as error:
            print(error, file=responses)
"""
PLAIN: Final = "--project none --requirements none"
ASK: Final = "-- busybox sh -c 'busybox nc $DB_HOST $DB_PORT </dev/null'"


def deploy(cluster: NodeCluster, version: str, user: str = "alice", name: str = "db") -> None:
    options = f"--service --wait --name {name} --ports 1 --update-min-healthy-time 1s {PLAIN}"
    cluster.read(f"trimast submit {options} -- /usr/bin/python3 /mnt/server.py {version}", user)


@pytest.fixture(scope="module")
def cluster() -> Iterator[NodeCluster]:
    resources = "cpus:2;mem:4096;disk:500;gpus:2;ports:[31000-31099]"
    with start_node_cluster(masters=3, resources=resources) as cluster:
        (cluster.shared / "server.py").write_text(SERVER)
        (cluster.shared / "client.py").write_text(CLIENT)
        deploy(cluster, "v1")
        yield cluster


@needs_pasta
def test_a_batch_job_with_its_own_loopback_reaches_a_service(cluster: NodeCluster) -> None:
    assert cluster.read(f"trimast run --uses db {PLAIN} {ASK}", "bob") == "v1"


@pytest.mark.skipif(bool(validate_bridge_support()), reason="needs the CNI plugins")
def test_a_task_on_the_bridge_reaches_a_service(cluster: NodeCluster) -> None:
    assert cluster.read(f"trimast run --uses db --network bridge {PLAIN} {ASK}") == "v1"


def test_a_health_check_has_the_address(cluster: NodeCluster) -> None:
    cluster.write(
        "web.toml",
        'name = "web"\nservice = true\ncommand = "sleep 999"\nuses = ["db"]\n'
        'env = {URL = "${DB_HOST} ${DB_PORT}"}\nupdate = {min_healthy_time = "0s"}\n'
        'health = {command = "busybox nc $URL | grep v1", delay = "0s", grace = "20s"}\n',
    )
    cluster.read("trimast submit --wait web.toml; trimast cancel web")


def test_a_stranger_who_takes_the_name_gets_no_connection(cluster: NodeCluster) -> None:
    deploy(cluster, "alice", name="cache")
    loop = "while :; do busybox nc -w 1 $CACHE_HOST $CACHE_PORT </dev/null; echo .; sleep 0.1; done"
    submit = f"trimast submit --service --name app {PLAIN} --uses"
    cluster.read(f"{submit} cache -- sh -c '{loop}'")
    cluster.wait_for_output("app", "alice")
    cluster.read("trimast cancel cache")
    assert eventually(lambda: cluster.run("trimast job forget cache").code == 0)
    deploy(cluster, "bob", user="bob", name="cache")
    refusal = cluster.run(f"{submit} cache -- sh -c '{loop} '")
    assert "has passed from alice to bob; to use that service, write bob/cache" in refusal.err
    assert "bob" not in cluster.read("trimast logs app.0")
    cluster.read(f"{submit} bob/cache --update-min-healthy-time 0s --wait -- sh -c '{loop}'")
    cluster.wait_for_output("app", "bob")
    cluster.read("trimast cancel app")


def test_no_request_fails_during_faults(cluster: NodeCluster) -> None:
    responses = cluster.shared / "responses"

    def expect(version: str) -> None:
        count = len(responses.read_text().splitlines())
        assert eventually(lambda: version in responses.read_text().splitlines()[count + 10 :])

    cluster.read(f"trimast submit --name client --uses db {PLAIN} -- python3 /mnt/client.py")
    assert eventually(responses.exists)
    expect("v1")
    deploy(cluster, "v2")
    expect("v2")
    leader = cluster.find_leader()
    leader.power_off()
    cluster.read("trimast job move db.0")
    expect("v2")
    agent = cluster.find_agent("client.0.0")
    pid = json.loads(agent.read("cat /var/lib/trimast/agent/ready"))["pid"]
    agent.read(f"kill -KILL {pid}")
    expect("v2")
    assert eventually(lambda: agent.try_to_run("trimast start agent").code == 0)
    deploy(cluster, "v3")
    expect("v3")
    for master in cluster.masters:
        master.power_off()
    expect("v3")
    assert set(responses.read_text().splitlines()[:-1]) == {"v1", "v2", "v3"}


def test_images_and_bridges_reach_a_service_of_a_local_cluster(tmp_path: Path) -> None:
    if reason := why_no_real_podman() or validate_bridge_support():
        pytest.skip(reason)
    podman = Podman(tmp_path)
    (tmp_path / "server.py").write_text(SERVER)

    def run(command: str) -> str:
        trimast = f"XDG_STATE_HOME={tmp_path}/state {sys.executable} -m trimast.cli"
        return podman.run("sh", "-c", f"{trimast} {command} </dev/null", directory=tmp_path)

    with podman.own_network():
        run("up --masters 1")
        try:
            run(f"submit --service --name db --ports 1 {PLAIN} -- python3 server.py v1")
            for options in ("", f"--image {REAL_IMAGE}"):
                for network in ("host", "bridge"):
                    assert run(f"run --uses db --network {network} {options} {PLAIN} {ASK}") == "v1"
        finally:
            run("down --grace 1")

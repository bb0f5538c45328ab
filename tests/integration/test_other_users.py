"""Other users of the machine are refused by each port, with the reason."""

import asyncio
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.harness.cluster.local_cluster import StartCluster
from tests.harness.conditions import until
from tests.harness.other_user import run_as_nobody, start_as_nobody
from trimast.cli.connection import Masters
from trimast.local.cluster_file import ClusterFile, Master
from trimast.local.failover import leader_of
from trimast.local.lifecycle import kill_member
from trimast.local.startup import log_of, master_arguments
from trimast.net.grpc.channel import open_channel
from trimast.protos.trimast.v1 import cluster_pb2, cluster_pb2_grpc

PAGES = ("state", "health", "metrics", "version", "api/v1/executor")
REFUSAL = "this cluster belongs to root; ask for --allow-users, or run as root"
GET = """
import sys, urllib.error, urllib.request
for url in sys.argv[1:]:
    try:
        answer = urllib.request.urlopen(url, timeout=10)
    except urllib.error.HTTPError as error:
        answer = error
    print(answer.status, answer.read().decode() if answer.status == 403 else "")
"""
LISTEN_TO = """
import socket, sys
with socket.create_connection(("127.0.0.1", int(sys.argv[1]))) as connection:
    print(connection.makefile("rb").read())
"""


def test_each_port_serves_its_owner_and_refuses_others(shared_cluster: ClusterFile) -> None:
    [master], [agent] = shared_cluster.masters, shared_cluster.agents
    run = ("-m", "trimast.cli", "run", "--master", master.http, "--", "id", "-u")

    own = subprocess.run([sys.executable, *run], capture_output=True, text=True, check=False)
    assert own.returncode == 0, own.stderr
    others = run_as_nobody(*run)
    assert others.returncode != 0
    assert REFUSAL in others.stderr

    refused = f'403 {{"error": "{REFUSAL}", "code": "denied"}}'
    urls = [f"http://{http}/{page}" for http in (master.http, agent.http) for page in PAGES]
    assert run_as_nobody("-c", GET, *urls).stdout.splitlines() == [
        *(refused, "200 ", "200 ", "200 ", refused),
        *(refused, "200 ", "200 ", "200 ", "405 "),
    ]
    assert REFUSAL in run_as_nobody("-c", LISTEN_TO, master.raft.rpartition(":")[2]).stdout


def test_an_allowed_user_is_served(small_cluster: ClusterFile) -> None:
    [master] = small_cluster.masters
    allowed = run_as_nobody("-m", "trimast.cli", "run", "--master", master.http, "--", "id", "-u")
    assert allowed.returncode == 0, allowed.stderr
    assert run_as_nobody("-c", GET, f"http://{master.http}/state").stdout == "200 \n"


def test_another_user_cannot_take_the_place_of_a_dead_master(quorum: ClusterFile) -> None:
    leader = asyncio.run(leader_of(quorum, 10))
    dead = next(master for master in quorum.masters if master.id != leader.id)
    kill_member(quorum, dead.id)
    others = [master for master in quorum.masters if master.id != dead.id]
    with _master_of_nobody(quorum, dead):
        asyncio.run(_is_shut_out(quorum, dead, others))


@pytest.mark.long
def test_an_agent_does_not_follow_another_users_master(start_cluster: StartCluster) -> None:
    cluster = start_cluster(masters=1, agents=1)
    [master], [agent] = cluster.masters, cluster.agents
    kill_member(cluster, master.id)
    with _master_of_nobody(cluster, master):
        log = log_of(cluster, agent)
        asyncio.run(until(lambda: f"{master.grpc} belongs to nobody" in log.read_text()))
        with Masters((master.grpc,), 10).api() as api:
            agents = list(api.list("/v1/agents"))
        assert agents == [], "the other user's master leads, but no agent may register with it"


@contextmanager
def _master_of_nobody(cluster: ClusterFile, dead: Master) -> Iterator[None]:
    """A master of another user at the address of `dead`, with an empty data directory."""
    with TemporaryDirectory() as directory:
        Path(directory).chmod(0o777)
        own = ("--data-dir", f"{directory}/data", "--ready-file", f"{directory}/ready")
        arguments = [*master_arguments(cluster, dead), *own, "--local-dir", directory]
        with start_as_nobody("-m", "trimast.master", *arguments) as impostor:
            try:
                yield
            finally:
                impostor.kill()


async def _is_shut_out(cluster: ClusterFile, impostor: Master, others: list[Master]) -> None:
    """Wait until both other masters have refused it, and check that it knows no leader."""

    def have_refused() -> bool:
        logs = [log_of(cluster, master).read_text(encoding="utf-8") for master in others]
        return all("user_refused" in log and "last_user=nobody" in log for log in logs)

    await until(have_refused)
    async with open_channel(impostor.grpc, None) as channel:
        who = await cluster_pb2_grpc.ClusterStub(channel).GetLeader(
            cluster_pb2.GetLeaderRequest(), wait_for_ready=True, timeout=10
        )
    assert (who.master_id, who.leader_id, who.leading) == (impostor.id, "", False)

"""A deployment script learns the outcome of a rollout, and clients do not notice it."""

import asyncio
import json
import subprocess
import sys
from contextlib import suppress
from pathlib import Path
from urllib.request import urlopen

import pytest

from tests.harness.cluster.local_cluster import StartCluster
from tests.harness.cluster.services import SERVER, again_and_again
from tests.harness.conditions import eventually
from trimast.jobs import Job, submit
from trimast.jobs.connections import connect
from trimast.local.cluster_file import ClusterFile
from trimast.local.failover import leader_of
from trimast.local.lifecycle import cluster_in, kill_member, start_one

pytestmark = pytest.mark.timeout(600)


def begin(cluster: ClusterFile, *arguments: str) -> subprocess.Popen[str]:
    command = [sys.executable, "-m", "trimast.cli", *arguments, "--dir", str(cluster.directory)]
    return subprocess.Popen(command, stderr=subprocess.PIPE, text=True)


def finish(process: subprocess.Popen[str]) -> tuple[int, str]:
    errors = process.communicate(timeout=60)[1]
    return process.returncode, errors


def deploy(
    cluster: ClusterFile, directory: Path, command: str, *more: str
) -> subprocess.Popen[str]:
    (directory / "web.toml").write_text(
        f'name = "web"\nservice = true\nports = 1\ncommand = "{command}"\n'
        'health = {http = "/", interval = "200ms", delay = "0s", grace = "10s"}\n'
        'update = {min_healthy_time = "3s"}\n'
    )
    options = ["--dir", str(cluster.directory), "--wait", *more, str(directory / "web.toml")]
    arguments = [sys.executable, "-m", "trimast.cli", "submit", *options]
    return subprocess.Popen(arguments, stderr=subprocess.PIPE, text=True)


def fetch(address: str) -> str:
    """Return the response of the local instance at an address, or the error."""
    try:
        with urlopen(f"http://127.0.0.1:{address.rpartition(':')[2]}", timeout=5) as reply:
            return str(reply.read().decode())
    except OSError as error:
        return repr(error)


def show_status(cluster: ClusterFile) -> str:
    command = [sys.executable, "-m", "trimast.cli", "status", "--dir", str(cluster.directory)]
    return subprocess.run(command, capture_output=True, text=True, check=False, timeout=60).stdout


def kill_leader(cluster: ClusterFile) -> None:
    leader = asyncio.run(leader_of(cluster, 20)).id
    kill_member(cluster_in(cluster.directory), leader)
    start_one(cluster_in(cluster.directory), leader)


def test_one_instance_is_updated_and_drained_without_a_failed_request(
    start_cluster: StartCluster, tmp_path: Path
) -> None:
    cluster = start_cluster(masters=3, agents=2)
    client, program = connect(cluster.master_addresses), f"exec {sys.executable} {SERVER} $PORT"
    code, errors = finish(deploy(cluster, tmp_path, "echo broken >&2; exit 3"))
    assert (code, "status 3: broken" in errors) == (1, True), errors
    assert finish(deploy(cluster, tmp_path, f"{program} {tmp_path}/lives 1"))[0] == 0
    addresses, responses = client.show("web")["addresses"], list[str]()

    def look_up() -> None:
        with suppress(Exception):  # A load balancer keeps what it knows.
            addresses[:] = client.show("web")["addresses"]

    def request() -> None:
        responses.append(fetch(next(iter(addresses), "none:0")))

    def is_surging() -> bool:
        return any("keep running until" in line for line in client.explain("web"))

    with again_and_again(look_up, 0.5), again_and_again(request, 0.03):
        update = deploy(cluster, tmp_path, f"{program} {tmp_path}/lives 2")
        assert eventually(is_surging)
        kill_leader(cluster)
        assert (done := finish(update))[0] == 0, done
        code, errors = finish(deploy(cluster, tmp_path, "exit 1"))
        assert (code, "version 3 runs again" in errors) == (1, True), errors
        agent_id = client.show("web")["instances"][0]["agent_id"]
        drain = begin(cluster, "agent", "drain", agent_id, "--wait")
        assert eventually(is_surging)
        kill_leader(cluster)
        assert (done := finish(drain))[0] == 0, done
    assert list(dict.fromkeys(responses)) == ["1", "2"]
    assert finish(deploy(cluster, tmp_path, f"{program} {tmp_path}/lives 2"))[0] == 0
    for count in (2, 0):
        assert finish(begin(cluster, "job", "scale", "web", str(count), "--wait"))[0] == 0
        assert len(client.show("web")["addresses"]) == count
    code, errors = finish(deploy(cluster, tmp_path, "exit 1"))
    assert (code, "rolled out" in errors) == (1, False), errors
    assert finish(begin(cluster, "job", "restart", "web"))[0] == 0
    assert finish(begin(cluster, "job", "wait", "--rollout", "web"))[0] == 0


def test_a_service_spreads_again_after_maintenance_without_a_failed_request(
    start_cluster: StartCluster, tmp_path: Path
) -> None:
    cluster = start_cluster(masters=1, agents=2)
    client = connect(cluster.master_addresses)
    program = f"exec {sys.executable} {SERVER} $PORT {tmp_path}/lives 1"
    assert finish(deploy(cluster, tmp_path, program, "--count", "2"))[0] == 0
    addresses = client.show("web")["addresses"]
    responses: list[str] = []

    def look_up() -> None:
        addresses[:] = client.show("web")["addresses"]

    def request_all() -> None:
        responses.extend(map(fetch, list(addresses) or ["none:0"]))

    def list_hosts() -> set[str]:
        return {row["agent_id"] for row in client.show("web")["instances"] if row["agent_id"]}

    def explains(words: str) -> bool:
        return any(words in line for line in client.explain("web"))

    agent_ids = list_hosts()
    assert len(agent_ids) == 2
    with again_and_again(look_up, 0.5), again_and_again(request_all, 0.03):
        for agent_id in sorted(agent_ids):
            assert (done := finish(begin(cluster, "agent", "drain", agent_id, "--wait")))[0] == 0, (
                done
            )
            assert eventually(lambda: explains("it cannot spread"), 60)
            assert "services on only one agent: web" in show_status(cluster)
            assert finish(begin(cluster, "agent", "activate", agent_id))[0] == 0
            assert eventually(lambda: list_hosts() == agent_ids, 120)
            assert eventually(lambda: not explains("keep running until"), 60)
    assert set(responses) == {"1"}
    assert list_hosts() == agent_ids


@pytest.mark.long
def test_a_busy_service_grows(start_cluster: StartCluster) -> None:
    cluster = start_cluster(masters=1, agents=1)
    masters = cluster.master_addresses
    submit("while :; do :; done", name="busy", service=True, scale={"max": 2}, masters=masters)
    assert eventually(lambda: Job("busy", tuple(masters)).progress.running == 2, 90)
    assert "the target is 60%" in json.dumps(connect(masters).explain("busy"))


def test_an_unschedulable_update_fails_at_its_deadline_despite_a_failover(
    quorum: ClusterFile, tmp_path: Path
) -> None:
    client = connect(quorum.master_addresses)
    program = f"exec {sys.executable} {SERVER} $PORT {tmp_path}/lives 1"
    mistake = ("--cpus", "999", "--update-progress-deadline", "10s")
    try:
        assert finish(deploy(quorum, tmp_path, program))[0] == 0
        waiting = deploy(quorum, tmp_path, program, *mistake)
        assert eventually(lambda: client.show("web")["job"]["version"] == 2)
        kill_leader(quorum)
        code, errors = finish(waiting)
    finally:
        client.cancel("web")
        client.wait(["web"])
    assert code == 1
    assert "`progress_deadline` of 10s" in errors
    assert "version 1 runs again" in errors


@pytest.mark.long
def test_a_user_rolls_back_and_lists_the_versions(
    start_cluster: StartCluster, tmp_path: Path, capfd: pytest.CaptureFixture[str]
) -> None:
    cluster = start_cluster(masters=1, agents=1)
    for version in (1, 2):
        program = f"exec {sys.executable} {SERVER} $PORT {tmp_path}/lives {version}"
        assert finish(deploy(cluster, tmp_path, program))[0] == 0
    code, errors = finish(begin(cluster, "job", "rollback", "web", "--wait"))
    assert code == 0
    assert "web returns to version 1, as version 3" in errors
    capfd.readouterr()
    assert finish(begin(cluster, "job", "versions", "web"))[0] == 0
    assert capfd.readouterr().out.count("replaced") == 2

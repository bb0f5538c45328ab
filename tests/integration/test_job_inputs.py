"""Jobs get their input despite outages, on a cluster with certificates and several users."""

import json
import tempfile
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest

from tests.harness.cluster.joined_cluster import TOKEN, JoinedCluster
from tests.harness.conditions import eventually
from trimast.auth.own_identity import OwnIdentity
from trimast.net.client.http_peer import HttpPeer
from trimast.output.agent_client import AgentClient

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]
ON_EACH_AGENT = "--count 2 --gang --max-per-agent 1"


@pytest.fixture(scope="module")
def cluster() -> Iterator[JoinedCluster]:
    """Three masters, and two agents that keep only 100 sandboxes which nobody needs."""
    with tempfile.TemporaryDirectory() as name, closing(JoinedCluster(Path(name))) as cluster:
        cluster.directory.chmod(0o755)
        cluster.agent_settings["sandboxes_max"] = 100
        for_masters, for_agents = TOKEN.findall(cluster.set_up("init", "--cluster", "prod"))
        for token in (for_masters, for_masters, for_agents, for_agents):
            cluster.set_up("join", token)
        for user in ("ann", "bob"):
            cluster.log_in(user, "developer")
        yield cluster


def submit(cluster: JoinedCluster, name: str, options: str, script: str, user: str = "ann") -> None:
    arguments = f"submit --name {name} --cpus 0.25 --retries 0 {options}".split()
    cluster.run(*arguments, "--", "sh", "-c", script, user=user)


def show(cluster: JoinedCluster, name: str, user: str = "ann") -> Any:
    return json.loads(cluster.run("job", "show", name, "--json", user=user))["job"]


def await_output(cluster: JoinedCluster, name: str) -> list[str]:
    assert eventually(lambda: show(cluster, name)["ended_at_ms"] is not None, within_s=600)
    assert show(cluster, name)["state"] == "done", cluster.run("job", "show", name, user="ann")
    return cluster.run("logs", f"{name}.0", user="ann").split()


def test_instances_wait_for_a_store_that_is_away(cluster: JoinedCluster) -> None:
    store = cluster.directory / "store"
    store.mkdir()
    store.chmod(0o1777)
    submit(cluster, "stored", f"--wait --results file://{store}", "echo 42")
    away = store.rename(cluster.directory / "away")
    submit(
        cluster,
        "patient",
        "--count 18 --time-limit 20s --input-from stored",
        "cat inputs/*/0/stdout",
    )
    assert eventually(lambda: "mount it" in cluster.run("explain", "patient", user="ann"))
    assert "mount it" not in cluster.run("explain", "ann/patient", user="bob")
    assert eventually(
        lambda: "never_started" in cluster.run("job", "attempts", "ann/patient"), within_s=120
    )
    away.rename(store)
    assert await_output(cluster, "patient") == ["42"]


def test_an_agent_reads_only_the_input_of_its_tasks(cluster: JoinedCluster) -> None:
    reader, source = cluster.machines[3:]
    peer = HttpPeer(f"{cluster.address(source)}:5051", OwnIdentity(reader / "agent" / "identity"))

    def read(name: str, prefix: str = "/peers") -> bytes | int:
        since = show(cluster, name, user=name.removeprefix("of-"))["index"]
        response = AgentClient(peer).request(
            "GET", f"{prefix}/jobs/{name}/files", since=since, numbers="0,1", attempt=0
        )
        return response.body if response.status == 200 else response.status

    for user in ("ann", "bob"):
        submit(cluster, f"of-{user}", f"--wait {ON_EACH_AGENT}", "echo marker", user)
    # The reader has just been allowed to copy these results.
    assert eventually(lambda: read("of-ann") == read("of-bob") == 403)
    submit(cluster, "reader", f"{ON_EACH_AGENT} --input-from of-ann", "exec sleep 600")
    assert eventually(lambda: "marker" in str(read("of-ann")))
    assert read("of-ann", prefix="") == read("of-bob") == 403
    cluster.run("job", "cancel", "ann/reader")
    assert eventually(lambda: read("of-ann") == 403, within_s=60)


def test_a_large_array_is_complete_after_restarts_and_a_failover(cluster: JoinedCluster) -> None:
    reader, source = cluster.machines[3:]
    submit(cluster, "parts", "--count 10000", "echo {}")
    script = "cat inputs/parts/*/stdout | sort -u | wc -l"
    submit(cluster, "gate", "", "exec sleep 900")
    submit(cluster, "total", "--input-from parts --after gate:any", script)
    await_output(cluster, "parts")
    cluster.run("job", "hold", "ann/total")
    cluster.run("job", "cancel", "ann/gate")
    assert eventually(lambda: show(cluster, "gate")["ended_at_ms"] is not None)
    cluster.run("stop", "--dir", str(source))
    cluster.run("job", "release", "ann/total")
    assert eventually(lambda: show(cluster, "total")["state"] != "waiting")
    cluster.restart(reader, "agent")
    cluster.restart_leader()
    cluster.run("start", "--dir", str(source))
    assert await_output(cluster, "total") == ["10000"]


def test_a_job_explains_that_both_holders_of_its_input_are_down(cluster: JoinedCluster) -> None:
    holders = cluster.machines[3:]
    submit(cluster, "held", "--wait", "echo 42")
    for holder in holders:
        cluster.kill(holder, "agent")
    cluster.set_up("join", cluster.token("agent"))
    submit(cluster, "needy", "--input-from held", "cat inputs/held/0/stdout")
    assert eventually(lambda: "does not respond" in show(cluster, "needy")["reason"], within_s=120)
    for holder in holders:
        cluster.revive(holder, "agent")
    assert await_output(cluster, "needy") == ["42"]

"""Pipelines survive outages on a full cluster with certificates, quotas and a real S3 server."""

import json
import re
from collections.abc import Iterator
from contextlib import closing
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

import pytest

from tests.harness.cluster.joined_cluster import TOKEN, JoinedCluster
from tests.harness.conditions import eventually
from tests.harness.faults.dead_machine import kill_tasks_under
from tests.harness.programs.store_servers import StoreServer, seaweedfs

pytestmark = [pytest.mark.long, pytest.mark.timeout(900)]
WRITE_PART = "echo {} > part"
READ_PARTS = "cat inputs/parts/*/part"


@pytest.fixture
def store(tmp_path_factory: pytest.TempPathFactory) -> Iterator[StoreServer]:
    with seaweedfs(tmp_path_factory.mktemp("store")) as server:
        yield server


@pytest.fixture
def cluster(tmp_path: Path, store: StoreServer) -> Iterator[JoinedCluster]:
    """Three masters, and two agents with 3 CPUs. Bob uses one on each, and wants more."""
    with closing(JoinedCluster(tmp_path)) as cluster:
        cluster.variables.update(store.environment)
        cluster.agent_settings["resources"] = "cpus:3;mem:4096;disk:1000"
        for_masters, for_agents = TOKEN.findall(cluster.set_up("init", "--cluster", "prod"))
        for token in (for_masters, for_masters, for_agents, for_agents):
            cluster.set_up("join", token)
        for user, cpus in (("alice", 4), ("bob", 2)):
            cluster.log_in(user, "developer")
            cluster.run("grant", user, "developer", "--roles", user)
            cluster.run("role", "set", user, "--limit", f"cpus:{cpus}")
        submit(cluster, "filler", "--count 100 --max-per-agent 1", "exec sleep 900", user="bob")
        assert eventually(lambda: show(cluster, "bob/filler")["running"] == 2)
        yield cluster
    logs = list(tmp_path.glob("machine-*/*/*log"))
    assert logs
    for log in filter(Path.is_file, logs):
        assert "Traceback" not in log.read_text(), log


def submit(
    cluster: JoinedCluster, name: str, options: str, script: str, user: str = "alice"
) -> None:
    arguments = f"submit --name {name} --role {user} --cpus 1 --retries 0 {options}".split()
    cluster.run(*arguments, "--", "sh", "-c", script, user=user)


def show(cluster: JoinedCluster, name: str) -> Any:
    return json.loads(cluster.run("job", "show", name, "--json", user="alice"))["job"]


def await_reason(cluster: JoinedCluster, name: str, reason: str, within_s: float = 90) -> None:
    def explain() -> str:
        return cluster.run("explain", name, user="alice")

    assert eventually(lambda: reason in explain(), within_s, every_s=3), explain()


def await_success(cluster: JoinedCluster, name: str) -> None:
    eventually(lambda: show(cluster, name)["ended_at_ms"] is not None, within_s=150, every_s=1)
    assert show(cluster, name)["state"] == "done", cluster.run("job", "show", name, user="alice")


def test_results_outlast_a_crash_of_the_store_and_the_end_of_the_cluster(
    cluster: JoinedCluster, store: StoreServer, tmp_path: Path
) -> None:
    results = f"--results {store.url}"
    submit(cluster, "parts", f"--wait --count 3 --outputs part {results}", WRITE_PART)
    with store.killed():
        submit(cluster, "readers", "--count 18 --max-per-agent 1 --input-from parts", READ_PARTS)
        submit(cluster, "total", f"--count 4 --input-from parts {results}", f"{READ_PARTS} > all")
        await_reason(cluster, "readers", f"cannot read {store.url}")
        await_reason(cluster, "total", store.url)
        assert store.url not in cluster.run("explain", "alice/readers", user="bob")
        cluster.kill(cluster.leader())
    await_success(cluster, "readers")
    await_success(cluster, "total")
    assert cluster.run("logs", "readers.0", user="alice") == "0\n1\n2\n"
    for name in ("parts", "total"):
        cluster.run("logs", name, *results.split(), user="alice")  # It waits for the manifest.

    cluster.close()
    error = cluster.run("job", "fetch", "total", "--timeout", "1", user="alice", code=3)
    assert "add --results URL" in error
    for name, user in (("parts", "alice"), ("total", "never-logged-in")):
        cluster.run("job", "fetch", name, str(tmp_path / name), *results.split(), user=user)
    assert (tmp_path / "parts/2/part").read_text() == "2\n"
    assert [path.read_text() for path in tmp_path.glob("total/*/all")] == ["0\n1\n2\n"] * 4


def test_finished_work_waits_for_its_store(cluster: JoinedCluster, store: StoreServer) -> None:
    gate = cluster.directory / "gate"
    script = f"echo ran; until test -e {gate}; do sleep 0.2; done"
    submit(cluster, "work", f"--results {store.url}", script)
    assert eventually(lambda: bool(re.search(r"(?i)work\.0.*running", cluster.run("tasks"))))
    with store.killed():
        gate.touch()
        await_reason(cluster, "work", f"waiting to upload its results: {store.url}")
        cluster.kill(cluster.leader())
        await_reason(cluster, "work", "waiting to upload")
        assert store.url not in cluster.run("explain", "alice/work", user="bob")
    await_success(cluster, "work")
    assert cluster.run("logs", "work", "--results", store.url, user="alice") == "ran\n"


def test_input_of_lost_holders_is_computed_again_while_its_readers_fill_the_cluster(
    cluster: JoinedCluster,
) -> None:
    gate = cluster.directory / "gate"
    script = f"until test -e {gate}; do sleep 0.2; done; {WRITE_PART}"
    submit(cluster, "parts", "--count 4", script)
    assert eventually(lambda: show(cluster, "parts")["running"] == 4)
    gate.touch()
    await_success(cluster, "parts")

    for holder in cluster.machines[-2:]:
        cluster.kill(holder, "agent")
        kill_tasks_under(holder / "agent")
    cluster.set_up("join", cluster.token("agent"))
    submit(cluster, "total", "--count 8 --input-from parts", READ_PARTS)
    cluster.kill(cluster.leader())
    await_reason(cluster, "total", "trimast job retry --lost parts")
    assert eventually(lambda: "unreachable" in cluster.run("agents"), within_s=90)
    cluster.run("job", "retry", "--lost", "parts", user="alice")
    await_success(cluster, "total")
    for number in range(8):
        assert cluster.run("logs", f"total.{number}", user="alice") == "0\n1\n2\n3\n"


def test_only_short_work_uses_the_room_of_a_wide_job(cluster: JoinedCluster) -> None:
    cluster.run("cancel", "filler", user="bob")
    cluster.run("role", "set", "bob", "--limit", "cpus:6")
    submit(cluster, "week", "--cpus 2 --time-limit 7d", "exec sleep 900", user="bob")
    submit(cluster, "hour", "--cpus 2 --time-limit 1h", "exec sleep 900", user="bob")
    assert eventually(
        lambda: show(cluster, "bob/week")["running"] and show(cluster, "bob/hour")["running"]
    )
    hour_ends = datetime.now(UTC) + timedelta(hours=1)
    submit(cluster, "wide", "--cpus 3", "true")
    await_reason(cluster, "wide", "expected start: by", within_s=360)
    submit(cluster, "endless", "--count 10", "exec sleep 900", user="bob")
    assert eventually(lambda: show(cluster, "bob/endless")["running"] == 1)
    await_reason(cluster, "bob/endless", "reserved")

    cluster.kill(cluster.leader())
    await_reason(cluster, "wide", "expected start: by")
    [start] = re.findall(r"expected start: by (\S+),", cluster.run("explain", "wide", user="alice"))
    assert abs(datetime.fromisoformat(start) - hour_ends) < timedelta(minutes=3)
    submit(cluster, "short", "--count 5 --time-limit 1m", "true", user="bob")
    await_success(cluster, "bob/short")
    assert show(cluster, "bob/endless")["running"] == 1
    cluster.run("cancel", "hour", user="bob")
    await_success(cluster, "wide")

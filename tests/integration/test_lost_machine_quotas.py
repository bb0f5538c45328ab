"""A full cluster with certificates and quotas loses an agent together with its leader."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.cluster.joined_cluster import TOKEN, JoinedCluster
from tests.harness.conditions import eventually
from tests.harness.faults.dead_machine import kill_tasks_under

pytestmark = pytest.mark.timeout(300)


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[JoinedCluster]:
    """Three masters, and two users who each have a role."""
    cluster = JoinedCluster(tmp_path, in_process=True)
    cluster.master_settings["preempt"] = True
    try:
        master_token = TOKEN.findall(cluster.set_up("init", "--cluster", "prod"))[0]
        for _ in range(2):
            cluster.set_up("join", master_token)
        for user in ("alice", "bob"):
            cluster.log_in(user, "developer")
            cluster.run("grant", user, "developer", "--roles", user)
        yield cluster
    finally:
        cluster.close()


def add_agent(cluster: JoinedCluster, cpus: int) -> Path:
    cluster.agent_settings["resources"] = f"cpus:{cpus};mem:4096;disk:1000"
    cluster.set_up("join", cluster.token("agent"))
    return cluster.machines[-1]


def submit(cluster: JoinedCluster, user: str, name: str, *options: str) -> None:
    """Submit a job whose attempts record their start and never end."""
    record = cluster.directory / f"{name}.starts"
    record.touch()
    script = f"echo started >> {record}; exec sleep 600"
    common = ("--name", name, "--role", user, "--cpus", "1")
    cluster.run("submit", *common, *options, "--", "sh", "-c", script, user=user)


def count_starts(cluster: JoinedCluster, name: str) -> int:
    return len((cluster.directory / f"{name}.starts").read_text().splitlines())


@pytest.mark.long
def test_a_service_at_its_quota_limit_is_replaced(cluster: JoinedCluster) -> None:
    doomed = add_agent(cluster, cpus=2)
    cluster.run("role", "set", "bob", "--limit", "cpus:2", "--guarantee", "cpus:2")
    submit(cluster, "bob", "web", "--service")
    submit(cluster, "bob", "once", "--at-most-once")
    assert eventually(lambda: count_starts(cluster, "web") == count_starts(cluster, "once") == 1)
    add_agent(cluster, cpus=3)
    cluster.run("role", "set", "alice", "--limit", "cpus:3", "--guarantee", "cpus:1")
    submit(cluster, "alice", "array", "--count", "100", "--retries", "0")
    assert eventually(lambda: count_starts(cluster, "array") == 3)

    leader = cluster.leader()
    cluster.kill(leader)
    cluster.kill(doomed, "agent")
    kill_tasks_under(doomed / "agent")
    assert eventually(lambda: count_starts(cluster, "web") == 2, within_s=60)
    # The quota is released before the agent is marked unreachable.
    assert "unreachable" not in cluster.run("agents")
    assert eventually(
        lambda: "1 unreachable" in cluster.run("explain", "once", user="bob"), within_s=60
    )
    assert "1 of 1 instance running" in cluster.run("explain", "web", user="bob")
    assert "2 of 100 instances running" in cluster.run("explain", "array", user="alice")

    cluster.run("start", "master", "--dir", str(leader))
    cluster.run("start", "agent", "--dir", str(doomed))
    assert eventually(lambda: count_starts(cluster, "array") == 4, within_s=40)
    assert eventually(lambda: "1 failed" in cluster.run("explain", "once", user="bob"))
    assert "uses 3 of 3 cpus" in cluster.run("explain", "array", user="alice")
    assert "instances: 4 running, 97 waiting" in cluster.run("status")
    assert count_starts(cluster, "once") == 1
    assert count_starts(cluster, "web") == 2


def deploy_writer(cluster: JoinedCluster, word: str, *, code: int = 0) -> None:
    """Roll out a service that appends a word to its volume and publishes it. "bad" crashes."""
    published = cluster.directory / "rows"
    published.touch()
    script = f"test {word} != bad && echo {word} >> data/rows && cat data/rows > {published}"
    job_file = cluster.directory / "db.toml"
    job_file.write_text(
        'name = "db"\nservice = true\nrole = "bob"\ncpus = 1\n'
        f'command = "{script} && exec sleep 600"\n'
        'volumes = ["db_data:data:100M"]\nupdate = {min_healthy_time = "2s"}\n'
    )
    cluster.run("submit", "--wait", str(job_file), user="bob", code=code)


def test_a_named_volume_survives_faults_and_stays_with_its_user(cluster: JoinedCluster) -> None:
    def read_rows() -> list[str]:
        return (cluster.directory / "rows").read_text().split()

    home = add_agent(cluster, cpus=2)
    for user in ("alice", "bob"):
        cluster.run("role", "set", user, "--limit", "cpus:2;disk:150", "--guarantee", "cpus:1")
    deploy_writer(cluster, "one")
    submit(cluster, "alice", "array", "--count", "100")
    assert eventually(lambda: count_starts(cluster, "array") == 1)
    deploy_writer(cluster, "two")
    deploy_writer(cluster, "bad", code=1)
    assert eventually(lambda: read_rows() == ["one", "two", "two"])

    add_agent(cluster, cpus=3)
    cluster.kill(cluster.leader())
    cluster.kill(home, "agent")
    kill_tasks_under(home / "agent")
    assert eventually(lambda: "unreachable" in cluster.run("agents"), within_s=60, every_s=1)
    assert "which has its data" in cluster.run("explain", "db", user="bob")
    cluster.run("volume", "delete", "db_data", "--user", "bob", "--yes", user="alice", code=1)
    cluster.run("start", "agent", "--dir", str(home))
    assert eventually(lambda: read_rows() == ["one", "two", "two", "two"], within_s=40)

    # The same name gives another user an empty volume.
    cluster.run("cancel", "array", user="alice")
    options = ("--wait", "--role", "alice", "--volume", "db_data:data:100M")
    cluster.run("submit", *options, "--", "test", "!", "-e", "data/rows", user="alice")

    submit(cluster, "bob", "second", "--volume", "more:data:100M")
    assert eventually(lambda: "disk" in cluster.run("explain", "second", user="bob"))
    assert count_starts(cluster, "second") == 0

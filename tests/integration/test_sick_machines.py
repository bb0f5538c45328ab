"""One of three machines lacks an account and a directory, and then fails its health check."""

import json
import os
import tempfile
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.harness.cluster.joined_cluster import TOKEN, JoinedCluster, response_to
from tests.harness.conditions import eventually
from tests.harness.other_user import with_account

pytestmark = pytest.mark.skipif(os.geteuid() != 0, reason="only root can mount")

LOGIN = "trimast-sick-test"


@pytest.fixture
def cluster() -> Iterator[JoinedCluster]:
    """Yield a cluster whose first two agents have `LOGIN` and `home/data`. The third has not."""
    with tempfile.TemporaryDirectory(dir="/var/lib") as name:  # Tasks have their own /tmp.
        directory = Path(name)
        directory.chmod(0o755)
        (directory / "home").mkdir()
        (directory / "export/data").mkdir(parents=True)
        mount = f'mount --bind {name}/export {name}/home && exec "$@"'
        with closing(JoinedCluster(directory, separates_users=True, in_process=True)) as cluster:
            _, for_agents = TOKEN.findall(cluster.set_up("init", "--cluster", "prod"))
            cluster.through = (*with_account(directory, LOGIN), "sh", "-c", mount, "sh")
            for _ in range(2):
                cluster.set_up("join", for_agents)
            cluster.through = ()
            cluster.agent_settings["health_check"] = f"! cat {name}/alarm 2>/dev/null"
            cluster.set_up("join", for_agents)
            for user in ("ann", "bob"):
                cluster.log_in(user, "developer")
            cluster.run("account", "ann", LOGIN)
            yield cluster


def read_states(cluster: JoinedCluster) -> list[str]:
    return sorted(row["state"] for row in json.loads(cluster.run("agents", "--json")))


def read_failed_starts(cluster: JoinedCluster) -> list[str]:
    url = f"master {cluster.address(cluster.machines[0])}:5050 /v1/status/cluster"
    _, body = response_to(cluster, "admin", url)
    return list(json.loads(body)["agents"].get("failed_starts", {}).values())


def test_a_sick_machine_fails_no_job_and_is_named(cluster: JoinedCluster) -> None:
    assert eventually(lambda: read_states(cluster) == ["active"] * 3)
    array = ("submit", "--wait", "--count", "12", "--cpus", "0.1", "--strategy", "spread")
    cluster.run(*array, "--name", "account", "--", "true", user="ann")
    [start] = read_failed_starts(cluster)
    assert f"{LOGIN!r}, which this machine lacks" in start

    data = cluster.directory / "home/data"
    cluster.run(*array, "--name", "directory", "--cwd", str(data), "--", "true", user="bob")
    [start] = read_failed_starts(cluster)
    assert f"cannot enter its directory {data}" in start

    data.mkdir()
    cluster.run(*array, "--name", "repaired", "--cwd", str(data), "--", "true", user="bob")
    error = cluster.run("submit", "--wait", "--cwd", "/typo", "--", "true", user="bob", code=1)
    assert "/typo: No such file or directory (tried on 3 agents)" in error
    assert read_failed_starts(cluster) == []

    (cluster.directory / "alarm").write_text("the fan is broken\n")
    cluster.restart(cluster.machines[3], "agent")  # It checks at once.
    cluster.restart_leader()
    assert eventually(lambda: read_states(cluster) == ["active", "active", "unhealthy"])
    assert eventually(lambda: "the fan is broken (exit code 1)" in cluster.run("agents"))

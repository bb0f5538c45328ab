"""A user who fills the disk of an agent is stopped, and another user loses nothing."""

from collections.abc import Iterator

import pytest

from tests.harness.cluster.joined_cluster import JoinedCluster, response_to
from tests.harness.conditions import eventually
from tests.harness.faults.small_disks import needs_small_disks, small_disk
from trimast.model.status import CLUSTER_STATUS_PATH
from trimast.model.units import MIB

pytestmark = needs_small_disks

MESSAGE = "mal exceeds their share"
RESULTS = [f"result-{number}" for number in range(5)]


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[JoinedCluster]:
    cluster = JoinedCluster(tmp_path_factory.mktemp("shares"), in_process=True)
    cluster.agent_settings["disk_reserve_bytes"] = 8 * MIB
    disk = cluster.directory / "machine-2"
    with small_disk(disk, 96, inodes=8_000):
        try:
            cluster.set_up("init", "--cluster", "prod")
            cluster.set_up("join", cluster.token("agent"))
            for user in ("bob", "mal"):
                cluster.log_in(user, "developer")
            for name in RESULTS:
                run(cluster, "bob", name, "head -c 4M /dev/zero > result; echo kept")
            yield cluster
        finally:
            cluster.close()


def run(cluster: JoinedCluster, user: str, name: str, script: str, *options: str) -> None:
    arguments = ("submit", "--name", name, "--project", "none", "--wait", *options)
    cluster.run(*arguments, "--", "sh", "-c", script, user=user)


def check_stopped(cluster: JoinedCluster, name: str, script: str, *options: str) -> None:
    """Submit a job of mal, which must fail or wait with the message about the share."""
    arguments = ("submit", "--name", name, "--project", "none", *options)
    cluster.run(*arguments, "--", "sh", "-c", script, user="mal")
    url = f"master {cluster.address(cluster.machines[0])}:5050 /v1/jobs/{name}"
    has_message = eventually(lambda: MESSAGE in response_to(cluster, "mal", url)[1])
    assert has_message, response_to(cluster, "mal", url)


def check_bob(cluster: JoinedCluster, name: str) -> None:
    run(cluster, "bob", name, "head -c 100K /dev/zero > result")
    for result in RESULTS:
        assert "kept" in cluster.run("logs", result, user="bob")


@pytest.mark.parametrize(
    ("name", "script"),
    [
        ("bytes", "head -c 96M /dev/zero >> data/fill"),
        pytest.param("inodes", "seq -f data/fill%g 8000 | xargs touch", marks=pytest.mark.long),
    ],
)
def test_a_growing_volume_stops_its_user(cluster: JoinedCluster, name: str, script: str) -> None:
    status_url = f"master {cluster.address(cluster.machines[0])}:5050 {CLUSTER_STATUS_PATH}"
    volume = ("--volume", "v:data:1M")
    check_stopped(cluster, name, f"touch data/mine; {script}", *volume)
    check_bob(cluster, f"after-{name}")
    assert eventually(lambda: "mal" in response_to(cluster, "admin", status_url)[1])
    check_stopped(cluster, f"again-{name}", script, *volume)
    check_bob(cluster, f"later-{name}")
    check_stopped(cluster, f"waits-{name}", "true")
    if name == "bytes":
        run(cluster, "mal", "cleanup", "test -e data/mine && rm data/fill", *volume)
    else:  # A limit on the size of files has not kept mal from taking more, so nothing starts.
        cluster.run("volume", "delete", "v", "--yes", user="mal")
    cluster.run("job", "wait", f"waits-{name}", user="mal")


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "opening"), [("sandbox", "exec 3> fill"), ("deleted", "exec 3> fill; rm fill")]
)
def test_a_task_that_holds_the_disk_is_stopped(
    cluster: JoinedCluster, name: str, opening: str
) -> None:
    script = f"{opening}; head -c 96M /dev/zero >&3; sleep 600"
    check_stopped(cluster, name, script)
    check_bob(cluster, f"after-{name}")

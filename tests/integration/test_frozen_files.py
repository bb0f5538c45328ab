"""A master with certificates keeps serving while the file system with all its files is frozen."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.cluster.joined_cluster import JoinedCluster
from tests.harness.conditions import eventually
from tests.harness.faults.loop_disk import LoopDisk, loop_disk, needs_file_system
from trimast.auth.client_context import ClientCertificate
from trimast.model.identity import IdentityKind
from trimast.net.client.http_peer import HttpPeer

pytestmark = [needs_file_system("ext4"), pytest.mark.long]

SUBMIT_WITH_FILES = """
from pathlib import Path
from trimast import jobs

submitted = []
for number in range(12):  # There are more uploads than threads.
    Path("input").write_text(str(number))
    submitted.append(jobs.submit(f"test $(cat input) = {number}", files=["input"], cpus=0.1))
for job in submitted:
    job.wait()
"""


@pytest.fixture
def disk(tmp_path: Path) -> Iterator[LoopDisk]:
    with loop_disk(tmp_path / "machine-1") as disk:
        yield disk


@pytest.fixture
def cluster(disk: LoopDisk) -> Iterator[JoinedCluster]:
    """Three masters and an agent. The data, identity and log of m1 are on the disk."""
    cluster = JoinedCluster(disk.path.parent)
    try:
        cluster.set_up("init", "--cluster", "prod")
        for kind in ("master", "master", "agent"):
            cluster.set_up("join", cluster.token(kind))
        cluster.log_in("ann", "viewer")
        yield cluster
    finally:
        cluster.close()


def request_status(cluster: JoinedCluster, user: str, path: str) -> int:
    """Send a GET request to m1, and return the status of its response."""
    certificate = next((cluster.directory / "users" / user).glob("*/cert.pem"))
    address = f"{cluster.address(cluster.machines[0])}:5050"
    master = HttpPeer(address, ClientCertificate(certificate.parent), IdentityKind.MASTER)
    with master.connect(5) as connection:
        return connection.ask("GET", path, timeout_s=5).status


@pytest.mark.parametrize("leader", ["m1", "m2"])
def test_a_frozen_disk_blocks_no_request(
    cluster: JoinedCluster, disk: LoopDisk, leader: str
) -> None:
    cluster.run("master", "transfer", "--to", leader)
    with disk.frozen():
        assert request_status(cluster, "ann", "/v1/audit/check") == 403  # It is logged.
        cluster.python(SUBMIT_WITH_FILES, user="admin")
        cluster.run("tls", "rotate")  # Each master rewrites its identity.
        cluster.run("master", "transfer", "--to", "m3")
        for path in ("/health", "/metrics", "/v1/status/master"):
            assert request_status(cluster, "admin", path) == 200
        assert request_status(cluster, "admin", "/ready") in {200, 503}
        assert request_status(cluster, "admin", "/v1/jobs") == 200  # m1 forwards it.
    assert eventually(lambda: request_status(cluster, "admin", "/ready") == 200)
    cluster.run("audit", "--verify")
    assert eventually(lambda: not list(disk.path.glob("**/content/.*")))


@pytest.mark.timeout(240)
def test_a_master_with_a_frozen_disk_can_be_replaced(
    cluster: JoinedCluster, disk: LoopDisk
) -> None:
    cluster.set_up("join", cluster.token("master"))
    cluster.run("master", "transfer", "--to", "m1")
    with disk.frozen():
        cluster.run("master", "remove", "m1")
        cluster.run("run", "--", "true")
        assert request_status(cluster, "admin", "/health") == 200
        assert "m4" in cluster.run("master", "list")

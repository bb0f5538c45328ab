"""Masters that were absent while the certificate authority was rotated."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.harness.cluster.joined_cluster import JoinedCluster, authorities_of, take_rotation_step

pytestmark = [pytest.mark.long, pytest.mark.timeout(300)]

FILL_LOG = """
import secrets, trimast.jobs

for _ in range(100):
    trimast.jobs.submit(["true"], env={"FILLER": secrets.token_hex(50_000)}).cancel()
"""


@pytest.fixture
def cluster(tmp_path: Path) -> Iterator[JoinedCluster]:
    with closing(JoinedCluster(tmp_path)) as joined:
        joined.set_up("init")
        yield joined


def add_master(cluster: JoinedCluster) -> None:
    cluster.set_up("join", cluster.token("master"))


def join_again(cluster: JoinedCluster, machine: Path) -> None:
    cluster.run("join", cluster.token("master"), "--dir", str(machine))


def test_a_master_that_joins_later_never_uses_the_old_authority(cluster: JoinedCluster) -> None:
    [first] = cluster.machines
    cluster.python(FILL_LOG, user="admin")
    for _ in range(3):
        take_rotation_step(cluster, [first])
    add_master(cluster)
    add_master(cluster)
    for joined in cluster.machines[1:]:
        assert authorities_of(joined) == authorities_of(first)
        # The only new certificate is that with the master's host names, at its start.
        assert (joined / "master/log").read_text().count(" certificate_loaded ") == 1


def test_a_master_that_was_down_joins_again_from_its_own_machine(cluster: JoinedCluster) -> None:
    add_master(cluster)
    add_master(cluster)
    absent, *present = cluster.machines
    cluster.run("jobs")  # The login learns the new masters.
    cluster.run("stop", "--dir", str(absent))
    for _ in range(3):
        take_rotation_step(cluster, present)
    cluster.run("start", "--dir", str(absent))
    locked_out_pid = cluster.pid(absent)

    join_again(cluster, absent)
    assert authorities_of(absent) == authorities_of(present[0])
    # A process that had caught up before the rotation would adopt each step from the log.
    assert cluster.pid(absent) != locked_out_pid


def test_a_spare_follows_a_rotation(cluster: JoinedCluster) -> None:
    add_master(cluster)
    for _ in range(3):
        take_rotation_step(cluster, cluster.machines)
    add_master(cluster)

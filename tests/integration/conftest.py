"""Clusters of real processes: one for each test, or shared, since starts take most time."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.cluster.local_cluster import gpu_cluster, revived, running_cluster, start_cluster
from tests.harness.wheel import run_from
from trimast.local.cluster_file import ClusterFile

__all__ = ["gpu_cluster", "start_cluster"]

SMALL_CLUSTER_SETTINGS = """
[master]
host_names = ["proxy.example"]
jsonp_origins = ["http://old.example:5050"]

[agent]
host_names = ["proxy.example"]
jsonp_origins = ["http://old.example:5050"]
fetcher_allow_loopback = true
enforce_container_disk_quota = true
container_disk_watch_interval_ms = 200
"""
"""Turns on features that affect only the tests which use them."""


@pytest.fixture(scope="package", autouse=True)
def from_wheel(installed_wheel: Path) -> Iterator[None]:
    """Run the processes of these tests from the installed wheel instead of the checkout."""
    yield from run_from(installed_wheel)


@pytest.fixture(scope="package")
def shared_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterFile]:
    """A master with a DNS port, and an agent. Tests must leave both running, and no task behind."""
    directory = tmp_path_factory.mktemp("shared")
    settings = "[master]\ndns_port = 0\n"
    with running_cluster(directory, masters=1, agents=1, settings=settings) as cluster:
        yield cluster


@pytest.fixture(scope="package")
def started_small_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterFile]:
    directory = tmp_path_factory.mktemp("small")
    with running_cluster(
        directory, masters=1, agents=1, settings=SMALL_CLUSTER_SETTINGS, allow_users=("nobody",)
    ) as cluster:
        yield cluster


@pytest.fixture
def small_cluster(started_small_cluster: ClusterFile) -> ClusterFile:
    """A shared master and agent, which also serve the user nobody.

    Tests may kill them, but must leave no task or reservation.
    """
    return revived(started_small_cluster)


@pytest.fixture(scope="package")
def started_quorum(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterFile]:
    with running_cluster(tmp_path_factory.mktemp("quorum"), masters=3, agents=2) as cluster:
        yield cluster


@pytest.fixture
def quorum(started_quorum: ClusterFile) -> ClusterFile:
    """Three shared masters and two agents. Tests may kill them, but must leave no task."""
    return revived(started_quorum)

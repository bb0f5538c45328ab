"""Clusters of real processes: shared by all tests that can restore them, or one for a test."""

import asyncio
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.conformance.scenarios import Served, leader_and_follower
from tests.conformance.strict_client import Client
from tests.conformance.zookeeper_ports import ZOOKEEPER_SETTINGS
from tests.harness.cluster.local_cluster import revived, running_cluster, start_cluster
from tests.harness.wheel import run_from
from trimast.local.cluster_file import ClusterFile
from trimast.local.lifecycle import cluster_in

__all__ = ["start_cluster"]


@pytest.fixture(scope="package", autouse=True)
def from_wheel(installed_wheel: Path) -> Iterator[None]:
    """Run the processes of these tests from the installed wheel instead of the checkout."""
    yield from run_from(installed_wheel)


@pytest.fixture(scope="package")
def lone(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Served]:
    """One master, which always leads, and an agent. Tests may overload them."""
    with running_cluster(tmp_path_factory.mktemp("lone"), masters=1, agents=1) as cluster:
        [master] = cluster.masters
        yield Served(cluster, master.http, master.http)


@pytest.fixture(scope="package")
def quorum_directory(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Path]:
    """The directory of the cluster behind `served`, whose leader and processes may change."""
    directory = tmp_path_factory.mktemp("shared")
    with running_cluster(directory, masters=3, agents=1, settings=ZOOKEEPER_SETTINGS) as cluster:
        yield cluster.directory


@pytest.fixture
def served(quorum_directory: Path) -> Served:
    """Three masters and an agent, which must all live on, with the same leader."""

    async def find(cluster: ClusterFile) -> tuple[str, str]:
        async with Client() as client:
            return await leader_and_follower(client, cluster)

    cluster = cluster_in(quorum_directory)
    return Served(cluster, *asyncio.run(find(cluster)))


@pytest.fixture
def disruptable(served: Served) -> Iterator[Served]:
    """The cluster of `served`, for a test that causes failovers and leaves no task running."""
    yield served
    revived(served.cluster)

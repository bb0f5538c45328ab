"""Clusters of real processes: shared by all tests that do not harm them, or one for each test."""

import asyncio
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.conformance.scenarios import Served, leader_and_follower
from tests.conformance.strict_client import Client
from tests.harness.cluster.local_cluster import running_cluster, start_cluster
from tests.harness.wheel import run_from
from trimast.local.cluster_file import ClusterFile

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
def served(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Served]:
    """Three masters and an agent, which must all live on, with the same leader."""

    async def find(cluster: ClusterFile) -> tuple[str, str]:
        async with Client() as client:
            return await leader_and_follower(client, cluster)

    with running_cluster(tmp_path_factory.mktemp("shared"), masters=3, agents=1) as cluster:
        yield Served(cluster, *asyncio.run(find(cluster)))

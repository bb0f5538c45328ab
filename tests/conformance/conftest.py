"""Clusters of real processes: shared by all tests that do not harm them, or one for each test."""

import asyncio
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.conformance.scenarios import Served, leader_and_follower
from tests.conformance.strict_client import Client
from tests.harness.cluster.local_cluster import RESOURCES, start_cluster, stop_cluster
from tests.harness.wheel import run_from
from trimast.local.lifecycle import bring_up

__all__ = ["start_cluster"]


@pytest.fixture(scope="package", autouse=True)
def from_wheel(installed_wheel: Path) -> Iterator[None]:
    """Run the processes of these tests from the installed wheel instead of the checkout."""
    yield from run_from(installed_wheel)


@pytest.fixture(scope="package")
def lone(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Served]:
    """One master, which always leads, and an agent. Tests may overload them."""
    directory = tmp_path_factory.mktemp("lone") / "cluster"
    cluster = asyncio.run(bring_up(directory, masters=1, agents=1, resources=RESOURCES))
    [master] = cluster.masters
    yield Served(cluster, master.http, master.http)
    stop_cluster(directory)


@pytest.fixture(scope="package")
def served(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Served]:
    """Three masters and an agent, which must all live on, with the same leader."""
    directory = tmp_path_factory.mktemp("shared") / "cluster"
    cluster = asyncio.run(bring_up(directory, masters=3, agents=1, resources=RESOURCES))

    async def find() -> tuple[str, str]:
        async with Client() as client:
            return await leader_and_follower(client, cluster)

    yield Served(cluster, *asyncio.run(find()))
    stop_cluster(directory)

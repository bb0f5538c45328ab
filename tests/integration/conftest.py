"""Clusters of real processes: one for each test, or shared by tests that do not harm it."""

import asyncio
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.harness.cluster.local_cluster import (
    RESOURCES,
    gpu_cluster,
    set_dns_port,
    start_cluster,
    stop_cluster,
)
from tests.harness.wheel import run_from
from trimast.local.cluster_file import ClusterFile
from trimast.local.lifecycle import bring_up

__all__ = ["gpu_cluster", "start_cluster"]


@pytest.fixture(scope="package", autouse=True)
def from_wheel(installed_wheel: Path) -> Iterator[None]:
    """Run the processes of these tests from the installed wheel instead of the checkout."""
    yield from run_from(installed_wheel)


@pytest.fixture(scope="package")
def shared_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterFile]:
    """A master with a DNS port, and an agent. Tests must leave both running, and no task behind."""
    directory = tmp_path_factory.mktemp("shared") / "cluster"
    set_dns_port(directory, 0)
    yield asyncio.run(bring_up(directory, masters=1, agents=1, resources=RESOURCES))
    stop_cluster(directory)

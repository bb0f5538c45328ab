"""Clusters of real processes: one for each test, or shared by tests that do not harm it."""

import asyncio
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.integration.task_ports import TASK_PORTS
from tests.wheel import run_from
from trimast.local.cluster_file import ClusterFile
from trimast.local.lifecycle import bring_down, bring_up, cluster_in
from trimast.local.startup import SETTINGS_NAME

StartCluster = Callable[..., ClusterFile]


@pytest.fixture(scope="package", autouse=True)
def from_wheel(installed_wheel: Path) -> Iterator[None]:
    """Run the processes of these tests from the installed wheel instead of the checkout."""
    yield from run_from(installed_wheel)


@pytest.fixture
def start_cluster(tmp_path: Path) -> Iterator[StartCluster]:
    """`start_cluster(masters=3, agents=1)` starts a cluster, which is removed after the test."""
    directory = tmp_path / "cluster"

    def start(
        *,
        masters: int = 3,
        agents: int = 1,
        resources: str = RESOURCES,
        settings: str = "",
    ) -> ClusterFile:
        if settings:
            directory.mkdir(exist_ok=True)
            (directory / SETTINGS_NAME).write_text(settings)
        return asyncio.run(bring_up(directory, masters=masters, agents=agents, resources=resources))

    yield start
    if (directory / "cluster.json").exists():
        stop_cluster(directory)


@pytest.fixture(scope="package")
def shared_cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[ClusterFile]:
    """A master with a DNS port, and an agent. Tests must leave both running, and no task behind."""
    directory = tmp_path_factory.mktemp("shared") / "cluster"
    set_dns_port(directory, 0)
    yield asyncio.run(bring_up(directory, masters=1, agents=1, resources=RESOURCES))
    stop_cluster(directory)


def set_dns_port(directory: Path, port: int) -> None:
    """For masters that are started from now on; 0 picks a free one. `dns_port` finds it."""
    directory.mkdir(exist_ok=True)
    (directory / SETTINGS_NAME).write_text(f"[master]\ndns_port = {port}\n")


def stop_cluster(directory: Path) -> None:
    bring_down(directory, grace_s=5)
    assert cluster_in(directory).alive == ()


RESOURCES = f"cpus:4;mem:2048;disk:1024;ports:[{TASK_PORTS}]"

"""Starts and stops a local cluster, and runs commands against it."""

import asyncio
import subprocess
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
from click.testing import CliRunner, Result

from tests.harness.cluster.task_ports import TASK_PORTS
from tests.harness.conditions import WAIT_MAX_S, eventually
from trimast.cli.__main__ import cli
from trimast.local.cluster_file import ClusterFile
from trimast.local.lifecycle import bring_down, bring_up, cluster_in, revive
from trimast.local.startup import SETTINGS_NAME
from trimast.model.resources import NOTHING
from trimast.net.client.api_client import ApiClient

StartCluster = Callable[..., ClusterFile]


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
        return asyncio.run(
            bring_up(
                directory,
                masters=masters,
                agents=agents,
                resources=resources,
            )
        )

    yield start
    if (directory / "cluster.json").exists():
        stop_cluster(directory)


@pytest.fixture
def gpu_cluster(start_cluster: StartCluster, monkeypatch: pytest.MonkeyPatch) -> ClusterFile:
    """A cluster whose agent assigns GPU 0 to tasks, whether or not the machine has it."""
    monkeypatch.setattr("trimast.local.startup.detect_gpus", lambda: ("0",))
    settings = "[agent]\ngpu_check_ms = 0\n"
    return start_cluster(masters=1, resources="cpus:4;mem:2048;gpus:1", settings=settings)


@contextmanager
def running_cluster(
    directory: Path,
    *,
    masters: int,
    agents: int,
    settings: str = "",
    allow_users: tuple[str, ...] = (),
) -> Iterator[ClusterFile]:
    """Run a cluster in a new subdirectory, for a fixture that several tests share."""
    cluster_directory = directory / "cluster"
    cluster_directory.mkdir()
    if settings:
        (cluster_directory / SETTINGS_NAME).write_text(settings)
    cluster = asyncio.run(
        bring_up(
            cluster_directory,
            masters=masters,
            agents=agents,
            resources=RESOURCES,
            allow_users=allow_users,
        )
    )
    try:
        yield cluster
    finally:
        stop_cluster(cluster_directory)


def revived(cluster: ClusterFile) -> ClusterFile:
    """Restart the processes that are not running, and return the cluster once it is idle."""
    asyncio.run(revive(cluster.directory))
    with ApiClient(cluster.master_addresses, WAIT_MAX_S) as api:

        def is_idle() -> bool:
            return all(agent["used"] == str(NOTHING) for agent in api.list("/v1/agents"))

        assert eventually(is_idle, WAIT_MAX_S), "an earlier test has left a task behind"
    return cluster_in(cluster.directory)


def set_dns_port(directory: Path, port: int) -> None:
    """Set the DNS port of masters that start later. 0 picks a free port; see `dns_port`."""
    directory.mkdir(exist_ok=True)
    (directory / SETTINGS_NAME).write_text(f"[master]\ndns_port = {port}\n")


def stop_cluster(directory: Path) -> None:
    bring_down(directory, grace_s=5)
    assert cluster_in(directory).alive == ()


RESOURCES = f"cpus:4;mem:2048;disk:1024;ports:[{TASK_PORTS}]"


def trimast(
    cluster: ClusterFile, *arguments: str, cwd: Path | None = None
) -> subprocess.CompletedProcess[str]:
    command, *rest = arguments
    return subprocess.run(
        [sys.executable, "-m", "trimast.cli", command, *rest],
        env={"TRIMAST_MASTERS": ",".join(cluster.master_addresses)},
        capture_output=True,
        text=True,
        check=False,
        timeout=60,
        cwd=cwd,
    )


def invoke_on(cluster: ClusterFile, *arguments: str) -> Result:
    """Run a command in this process, which is much faster than `trimast`.

    It replaces `sys.stdout` meanwhile, so only one thread may use it at a time.
    """
    variables = {"TRIMAST_MASTERS": ",".join(cluster.master_addresses)}
    return CliRunner().invoke(cli, arguments, env=variables, catch_exceptions=False)

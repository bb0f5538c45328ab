"""Passwords of tasks and tokens of executors are not visible to others."""

import asyncio
import re
import stat
from contextlib import suppress
from pathlib import Path
from urllib.request import urlopen

import psutil

from tests.integration.conftest import StartCluster
from tests.integration.test_executors import executors_below
from tests.integration.test_watched_tasks import Recorder
from trimast.examples.run_by_executor import ECHO
from trimast.framework import (
    FrameworkInfo,
    SchedulerDriver,
    StatusReason,
    TaskState,
    command_task,
    executor_task,
)
from trimast.local.cluster_file import ClusterFile
from trimast.local.startup import SETTINGS_NAME

PASSWORD = "correct-horse-battery"
PAGES = ("state", "flags", "metrics", "containers", "tasks", "frameworks", "slaves")


def pages_of(cluster: ClusterFile) -> dict[str, bytes]:
    """The content of all existing pages."""
    found: dict[str, bytes] = {}
    for member in cluster.members:
        for page in PAGES:
            with suppress(OSError), urlopen(f"http://{member.http}/{page}") as answer:
                found[f"{member.id}/{page}"] = answer.read()
    return found


def command_lines() -> dict[str, bytes]:
    found: dict[str, bytes] = {}
    for process in psutil.process_iter():
        with suppress(psutil.Error):
            found[f"ps {process.pid}"] = " ".join(process.cmdline()).encode()
    return found


def files_below(directory: Path) -> dict[str, bytes]:
    """The files that other users can read."""
    paths = [path for path in directory.rglob("*") if path.is_file() and not path.is_symlink()]
    return {str(path): path.read_bytes() for path in paths if path.stat().st_mode & stat.S_IROTH}


def test_secrets_are_in_no_page_log_or_command_line(start_cluster: StartCluster) -> None:
    cluster = start_cluster(masters=1, agents=1)
    scheduler = Recorder(
        [
            command_task("t", "sleep 1000", environment={"PASSWORD": PASSWORD}),
            executor_task("x", ECHO, data=b"wait"),
        ]
    )

    async def main() -> None:
        async with SchedulerDriver(scheduler, "secrets", cluster.master_addresses):
            await scheduler.until(TaskState.RUNNING, "t", "x")
            [executor] = executors_below(cluster.directory)
            token = psutil.Process(executor).environ()["MESOS_EXECUTOR_AUTHENTICATION_TOKEN"]
            pages = await asyncio.to_thread(pages_of, cluster)
            assert {"m1/state", "a1/state", "a1/flags"} <= pages.keys()
            for place, text in {
                **pages,
                **command_lines(),
                **files_below(cluster.directory),
            }.items():
                assert re.search(f"{PASSWORD}|{token}".encode(), text) is None, place

    asyncio.run(main())


def test_a_framework_learns_which_users_an_agent_allows(
    start_cluster: StartCluster, tmp_path: Path
) -> None:
    (tmp_path / "cluster").mkdir()
    (tmp_path / "cluster" / SETTINGS_NAME).write_text('[agent]\ntask_users = ["daemon"]\n')
    cluster = start_cluster(masters=1, agents=1)
    scheduler = Recorder([command_task("t", "true")])

    async def main() -> None:
        framework = FrameworkInfo("of-root", user="root")
        async with SchedulerDriver(scheduler, framework, cluster.master_addresses):
            await scheduler.until(TaskState.ERROR, "t")

    asyncio.run(main())
    [update] = scheduler.updates["t"]
    assert update.reason is StatusReason.TASK_UNAUTHORIZED
    assert "user 'root' on this agent, only as daemon" in update.message

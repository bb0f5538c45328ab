"""Misbehaving tasks terminate completely, are reported, and do not affect others.

Without cgroups, tasks have no limits, and the agent says so.
"""

import asyncio
import json
import sys
from collections.abc import Sequence
from typing import Any
from urllib.request import urlopen

from tests.harness.cluster.local_cluster import StartCluster
from tests.harness.launcher.leftover_cgroups import leftover_cgroups
from trimast.agent.core.limits import Isolation
from trimast.agent.runtime.isolation import IsolationSettings
from trimast.framework import Offer, Scheduler, SchedulerDriver, StatusUpdate, command_task
from trimast.local.cluster_file import ClusterFile
from trimast.local.lifecycle import bring_down
from trimast.local.startup import log_of
from trimast.model.status_update import StatusReason
from trimast.model.task import TaskInfo
from trimast.model.task_lifecycle import TaskState

BOMB = "import os\nwhile True:\n try: os.fork()\n except OSError: pass\n"
HOG = "x = []\nwhile True: x.append(bytearray(1 << 20))\n"
STOPPED = "sleep 1000 & kill -STOP $! $$"
DAEMON = "setsid setsid sleep 1000 & sleep 0.2"


class Watched(Scheduler):
    """Launches each task once, and records its updates."""

    def __init__(self, *tasks: TaskInfo) -> None:
        self.waiting = list(tasks)
        self.reports: dict[str, list[StatusUpdate]] = {}
        self.changed = asyncio.Event()

    def offers(self, driver: SchedulerDriver, offers: Sequence[Offer]) -> None:
        for offer in offers:
            placed, self.waiting = self.waiting, []
            driver.launch(offer, placed, refuse_ms=0)

    def status_update(self, driver: SchedulerDriver, update: StatusUpdate) -> None:
        self.reports.setdefault(update.task_id, []).append(update)
        self.changed.set()

    async def until(self, task_id: str, *, ended: bool) -> StatusUpdate:
        async with asyncio.timeout(60):
            while True:
                for update in self.reports.get(task_id, ()):
                    if update.state.is_terminal or (
                        not ended and update.state is TaskState.RUNNING
                    ):
                        return update
                self.changed.clear()
                await self.changed.wait()


def look(cluster: ClusterFile, path: str) -> Any:
    """Request an endpoint of the agent."""
    with urlopen(f"http://{cluster.agents[0].http}{path}", timeout=30) as response:
        return json.load(response)


def run(cluster: ClusterFile, watched: Watched, kill: Sequence[str] = ()) -> None:
    """Run until every task has finished."""

    async def main() -> None:
        driver = SchedulerDriver(watched, "isolation", cluster.master_addresses)
        async with driver:
            for task in list(watched.waiting):
                await watched.until(task.task_id, ended=task.task_id not in kill)
            for task_id in kill:
                # Let the task misbehave for a while, and check the agent.
                for _ in range(5):
                    health = await asyncio.to_thread(look, cluster, "/health")
                    assert health["linked"]
                driver.kill(watched.reports[task_id][0].task_id)
                await watched.until(task_id, ended=True)

    asyncio.run(main())


def root_of(cluster: ClusterFile) -> str:
    directory = cluster.directory / cluster.agents[0].id / "launcher"
    return IsolationSettings(Isolation.AUTO).root_for(directory)


def python(task_id: str, program: str, mem_mib: float) -> TaskInfo:
    return command_task(task_id, [sys.executable, "-c", program], mem_mib=mem_mib)


def test_misbehaving_tasks_terminate_completely_and_affect_no_other(
    start_cluster: StartCluster,
) -> None:
    cluster = start_cluster(masters=1, agents=1)
    isolation = look(cluster, "/state")["isolation"]
    if isolation["kind"] == "process":
        assert isolation["reason"]
        watched = Watched(command_task("daemon", DAEMON))
        run(cluster, watched)
        assert watched.reports["daemon"][-1].state is TaskState.FINISHED
        return
    # Tests the limits that the agent sets, not those of the machine.
    watched = Watched(
        python("bomb", BOMB, mem_mib=512),
        python("hog", HOG, mem_mib=64),
        command_task("daemon", DAEMON),
        command_task("stopped", STOPPED, kill_grace_ms=100),
    )
    run(cluster, watched, kill=["bomb", "stopped"])
    ends = {task_id: reports[-1] for task_id, reports in watched.reports.items()}
    assert ends["hog"].state is TaskState.FAILED
    assert ends["hog"].reason is StatusReason.CONTAINER_LIMITATION_MEMORY
    assert "Memory limit exceeded: Requested: 64.0MB Maximum Used: 64.0MB" in ends["hog"].message
    assert ends["daemon"].state is TaskState.FINISHED
    assert ends["stopped"].state is TaskState.KILLED
    assert ends["bomb"].state in {TaskState.KILLED, TaskState.FAILED}
    master_log = log_of(cluster, cluster.masters[0]).read_text(encoding="utf-8")
    assert "agent_disconnected" not in master_log
    assert "agent_stalled" not in master_log
    assert [name for name in leftover_cgroups(root_of(cluster)) if name.startswith("task-")] == []
    bring_down(cluster.directory, grace_s=5)
    assert leftover_cgroups(root_of(cluster)) == []

"""Telling starved tasks from idle ones."""

import asyncio
from collections.abc import Mapping
from pathlib import Path

import pytest

from tests.harness.agent.job_tasks import agent_running
from trimast.agent.runtime.podman.client import Podman
from trimast.agent.runtime.podman.containers import RECORDS, Containers
from trimast.agent.runtime.podman.images import Images
from trimast.agent.runtime.podman.records import ContainerRecord, ContainerRecords
from trimast.agent.runtime.podman.settings import NO_PODMAN
from trimast.agent.server import starvation
from trimast.agent.server.starvation import StarvationMonitor, Waits, read_waits
from trimast.model.agent_link import STARVED_JOBS_MAX
from trimast.model.ids import LaunchId, TaskId, TaskKey
from trimast.model.jobs.info import JOBS


def launch_of(job: str) -> LaunchId:
    return LaunchId(TaskKey(JOBS, TaskId(f"{job}.0.0")), 7)


def test_only_recent_waiting_counts_and_the_job_is_remembered() -> None:
    monitor = StarvationMonitor(agent_running(service=True).state)
    busy = launch_of("busy")
    idle = launch_of("idle")
    monitor.record({busy: {}, idle: {"2": 10**10}}, {busy: {"1": 10**9}, idle: {"2": 10**10}}, 2)
    assert monitor.starved == {busy}
    monitor.record({}, {}, 2)
    assert not monitor.starved
    assert [job.name for job in monitor.jobs] == ["busy"]
    for number in range(STARVED_JOBS_MAX):
        later = launch_of(f"later{number}")
        monitor.record({later: {}}, {later: {"1": 10**9}}, 2)
    assert monitor.jobs[0].name == "later0"


def test_the_children_of_a_shell_count(tmp_path: Path) -> None:
    for pid, parent in ((10, 1), (11, 10), (12, 1)):
        thread = tmp_path / f"{pid}/task/{pid}"
        thread.mkdir(parents=True)
        (thread / "schedstat").write_text(f"5 {pid}00 1\n")
        (tmp_path / f"{pid}/stat").write_text(f"{pid} (a b) R {parent} 0\n")
    launch = launch_of("job")
    assert read_waits({launch: 10}, tmp_path) == {launch: {"10": 1000, "11": 1100}}


@pytest.mark.parametrize(("pid_text", "is_starved"), [("77777", True), ("", False)])
def test_a_container_is_examined_once_it_has_started(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, pid_text: str, is_starved: bool
) -> None:
    state = agent_running(service=True).state
    [task] = state.tasks.values()
    launch = LaunchId(task.key, task.fence)
    records = ContainerRecords(tmp_path / RECORDS)
    records.store(
        ContainerRecord("box", launch, group="", is_split=False, mem_bytes=None, stderr="")
    )
    records.pid_file("box").write_text(pid_text)
    podman = Podman(NO_PODMAN)
    images = Images(podman, NO_PODMAN, tmp_path / "pulls")
    containers = Containers(podman, images, tmp_path, lambda _: None, end_launch=lambda _: None)
    containers.open()
    thread = tmp_path / "proc/77777/task/77777"
    thread.mkdir(parents=True)
    totals_ns = iter([0, 10**12])

    def read_growing_waits(pids: Mapping[LaunchId, int]) -> Waits:
        (thread / "schedstat").write_text(f"5 {next(totals_ns)} 1\n")
        return read_waits(pids, tmp_path / "proc")

    monkeypatch.setattr(starvation, "read_waits", read_growing_waits)
    monkeypatch.setattr(starvation, "WINDOW_S", 0)
    monitor = StarvationMonitor(state)
    asyncio.run(monitor.examine(containers.find_main_pids))
    assert (launch in monitor.starved) is is_starved

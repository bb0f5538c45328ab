"""Telling starved tasks from idle ones."""

from pathlib import Path

from tests.harness.agent.job_tasks import agent_running
from trimast.agent.server.starvation import StarvationMonitor, read_waits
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

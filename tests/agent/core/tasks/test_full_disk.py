"""On a full disk, an attempt is repeated for free, whatever its exit code."""

from tests.harness.agent.one_agent import last_report, on_disk, said, task_info, welcomed_agent
from trimast.agent.core import events as ev
from trimast.agent.core.dispatch import Agent
from trimast.agent.core.tasks.task import FullDisk
from trimast.model.agent_link import RunTask
from trimast.model.ids import JOBS, JobName, TaskKey
from trimast.model.jobs.info import task_id_of
from trimast.model.status_update import StatusUpdate
from trimast.model.task_lifecycle import TaskState


def run_on_full_disk(agent: Agent, attempt: int, exit_code: int) -> StatusUpdate:
    key = TaskKey(JOBS, task_id_of(JobName("job"), 0, attempt))
    said(agent, ev.RunTasks((RunTask(JOBS, task_info(key), 7, ""),)))
    on_disk(agent)
    agent.handle(ev.ProcessStarted(key, 7, 100, 1, None), 0)
    agent.handle(ev.DiskWasFull(key, 7, FullDisk(1.0, 2.0)), 0)
    agent.handle(ev.ProcessExited(key, 7, exit_code, None), 0)
    return last_report(agent, key)


def test_a_success_is_never_done() -> None:
    agent = welcomed_agent()
    reports = [run_on_full_disk(agent, attempt, exit_code=0) for attempt in range(3)]
    states = [report.state for report in reports]
    assert states == [TaskState.LOST, TaskState.LOST, TaskState.FAILED]
    assert [report.exit_code for report in reports] == [None] * 3


def test_two_failures_are_free_whatever_their_numbers() -> None:
    agent = welcomed_agent()
    reports = [run_on_full_disk(agent, attempt, exit_code=1) for attempt in (5, 6, 7)]
    states = [report.state for report in reports]
    assert states == [TaskState.LOST, TaskState.LOST, TaskState.FAILED]
    assert all("disk was full" in report.message for report in reports)

"""The sandbox of a task that an executor runs is that of the executor."""

from tests.harness.agent.one_agent import KEY, agent_with_running_task, on_disk, said
from tests.harness.agent.one_executor import EXECUTOR, agent_with_executor, reports
from trimast.agent.core.events import ProcessExited
from trimast.agent.core.tasks.sandbox_lookup import host_of_task
from trimast.model.agent_link import ReportsTaken
from trimast.model.task_lifecycle import TaskState

HOST = (EXECUTOR.process_key, 7)


def test_a_task_is_found_with_its_executor_also_after_both_have_finished() -> None:
    agent = agent_with_executor()
    assert host_of_task(agent.state, KEY, None) == host_of_task(agent.state, KEY, 7) == HOST
    assert host_of_task(agent.state, KEY, 8) is None
    reports(agent, 1, TaskState.FINISHED)
    on_disk(agent)
    said(agent, ReportsTaken(tuple(agent.state.by_uuid)))
    assert KEY not in agent.state.tasks
    assert host_of_task(agent.state, KEY, None) == HOST
    agent.handle(ProcessExited(EXECUTOR.process_key, 7, 0, None), 0)
    on_disk(agent)
    assert EXECUTOR not in agent.state.executors
    assert host_of_task(agent.state, KEY, 7) == HOST


def test_a_task_with_its_own_process_has_no_host() -> None:
    assert host_of_task(agent_with_running_task().state, KEY, None) is None

"""The sandbox of a task that an executor runs is that of the executor."""

from tests.harness.agent.one_agent import (
    KEY,
    OTHER,
    agent_with_running_task,
    feed,
    on_disk,
    run_order,
    said,
    started,
)
from tests.harness.agent.one_executor import EXECUTOR, agent_with_executor, reports, run_by
from trimast.agent.core.events import DeadlinePassed, ProcessExited
from trimast.agent.core.tasks.sandbox_lookup import host_of_task, sandboxes_in_use
from trimast.model.agent_link import ReportsTaken
from trimast.model.command import CommandInfo
from trimast.model.ids import ExecutorId, ExecutorKey, TaskId, TaskKey
from trimast.model.task import ExecutorInfo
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


def test_a_task_is_found_with_its_own_executor_among_those_that_have_ended() -> None:
    agent = agent_with_executor()
    other = ExecutorKey(KEY.framework_id, ExecutorId("y"))
    said(agent, run_by(OTHER, 8, ExecutorInfo(other.executor_id, command=CommandInfo("serve"))))
    plain = TaskKey(KEY.framework_id, TaskId("plain"))
    said(agent, run_order(plain, 9))
    on_disk(agent)
    feed(agent, started(other.process_key, 8), started(plain, 9))
    for key, fence in (HOST, (other.process_key, 8), (plain, 9)):
        feed(agent, ProcessExited(key, fence, 0, None))
    feed(agent, DeadlinePassed(), now_ms=1_000)
    on_disk(agent)
    for key in (plain, OTHER, KEY):
        uuids = tuple(uuid for uuid, owner in agent.state.by_uuid.items() if owner == key)
        said(agent, ReportsTaken(uuids))
        assert host_of_task(agent.state, KEY, None) == HOST
    assert host_of_task(agent.state, KEY, 8) is None
    assert host_of_task(agent.state, plain, None) is None


def test_a_task_outside_a_group_uses_only_its_own_sandbox() -> None:
    assert list(sandboxes_in_use(agent_with_running_task().state)) == [(KEY, 7)]

"""Starting executors, and giving them their tasks."""

import pytest
from msgspec.structs import replace

from tests.harness.agent.one_agent import (
    KEY,
    OTHER,
    of_type,
    on_disk,
    records_in,
    said,
    welcomed_agent,
)
from tests.harness.agent.one_executor import (
    EXECUTOR,
    FENCE,
    INFO,
    METADATA,
    agent_with_executor,
    agent_with_starting_executor,
    executor_started,
    reports,
    run_by,
    subscribes,
    task_of,
    told,
)
from trimast.agent.core.dispatch import Agent
from trimast.agent.core.effects import StartProcess, WriteRecords
from trimast.agent.core.events import KillTasks, RunTasks
from trimast.agent.core.executor_messages import ExecutorMessage, Launch, LaunchGroup
from trimast.agent.core.records import ExecutorAccepted, ProcessSpawned, TaskAccepted
from trimast.agent.core.tasks.task import Phase
from trimast.model.agent_link import KillTask, ReportsTaken
from trimast.model.ids import TaskId, TaskKey
from trimast.model.status_update import StatusReason
from trimast.model.task_lifecycle import TaskState


def test_an_executor_is_recorded_then_started() -> None:
    agent = welcomed_agent()
    accepted, executor = records_in(said(agent, run_by()))
    assert isinstance(accepted, TaskAccepted)
    assert executor == ExecutorAccepted(EXECUTOR, FENCE, METADATA)
    [order] = of_type(on_disk(agent), StartProcess)
    assert isinstance(order, StartProcess)
    assert (order.key, order.fence, order.user) == (EXECUTOR.process_key, FENCE, "user")
    assert order.task.command.value == "serve"


def test_a_task_waits_until_its_executor_has_subscribed() -> None:
    agent = agent_with_starting_executor()
    assert agent.state.tasks[KEY].phase is Phase.STARTING
    assert Launch(task_of()) in told(subscribes(agent))
    assert agent.state.tasks[KEY].phase is Phase.RUNNING


def test_a_second_task_goes_to_the_same_executor() -> None:
    agent = agent_with_executor()
    said(agent, run_by(OTHER, fence=8))
    effects = on_disk(agent)
    assert told(effects) == [Launch(task_of(OTHER))]
    assert of_type(effects, StartProcess) == []


def test_the_process_is_recorded() -> None:
    agent = welcomed_agent()
    said(agent, run_by())
    on_disk(agent)
    [begun] = records_in(agent.handle(executor_started(), 0))
    assert begun == ProcessSpawned(EXECUTOR.process_key, FENCE, 42, 99, "boot-1")


def test_a_task_is_rejected_if_its_executor_differs_from_the_running_one() -> None:
    agent = agent_with_executor()
    other = replace(INFO, name="other")
    writes = of_type(said(agent, run_by(OTHER, fence=8, info=other)), WriteRecords)
    batches = [write.batch_id for write in writes if isinstance(write, WriteRecords)]
    assert batches == sorted(batches), "otherwise its end could be sent before it is on disk"
    last = agent.state.tasks[OTHER].stream.unacknowledged[-1]
    assert (last.state, last.reason) == (TaskState.DROPPED, StatusReason.EXECUTOR_TERMINATED)


def in_group(key: TaskKey, size: int = 2, fence: int = 8) -> RunTasks:
    [run] = run_by(key, fence=fence).tasks
    return RunTasks((replace(run, group_size=size),))


SECOND = TaskKey(KEY.framework_id, TaskId("second"))


def test_a_group_is_launched_when_all_its_tasks_have_arrived() -> None:
    agent = agent_with_executor()
    said(agent, in_group(OTHER))
    assert told(on_disk(agent)) == []
    said(agent, in_group(SECOND))
    assert told(on_disk(agent)) == [LaunchGroup((task_of(OTHER), task_of(SECOND)))]
    assert subscribes_again(agent) == [], "once"


def test_a_group_of_one_task_is_launched_as_a_group() -> None:
    agent = agent_with_starting_executor()
    said(agent, in_group(OTHER, size=1))
    assert told(on_disk(agent)) == []
    subscribed = told(subscribes(agent))
    assert subscribed[1:] == [Launch(task_of(KEY)), LaunchGroup((task_of(OTHER),))]


def test_killing_one_task_of_a_waiting_group_kills_the_others() -> None:
    agent = agent_with_starting_executor()
    both = RunTasks(in_group(OTHER).tasks + in_group(SECOND).tasks)
    said(agent, both)
    on_disk(agent)
    said(agent, KillTasks((KillTask(*OTHER, None),)))
    ends = [agent.state.tasks[key].stream.unacknowledged[-1] for key in (OTHER, SECOND)]
    assert [end.state for end in ends] == [TaskState.KILLED, TaskState.KILLED]
    assert told(subscribes(agent))[1:] == [Launch(task_of(KEY))]


def test_after_the_launch_the_tasks_of_a_group_are_independent() -> None:
    agent = agent_with_executor()
    said(agent, RunTasks(in_group(OTHER).tasks + in_group(SECOND).tasks))
    on_disk(agent)
    reports(agent, 60, TaskState.FAILED, OTHER)
    assert agent.state.tasks[SECOND].is_live
    assert agent.state.tasks[SECOND].kill is None


@pytest.mark.parametrize("is_settled", [False, True])
def test_a_task_that_arrives_after_its_group_has_finished_is_rejected(is_settled: bool) -> None:
    agent = agent_with_starting_executor()
    said(agent, in_group(OTHER))
    on_disk(agent)
    said(agent, KillTasks((KillTask(*OTHER, None),)))
    on_disk(agent)
    if is_settled:
        said(agent, ReportsTaken((agent.state.tasks[OTHER].stream.unacknowledged[-1].uuid,)))
    said(agent, in_group(SECOND))
    end = agent.state.tasks[SECOND].stream.unacknowledged[-1]
    assert (end.state, "has terminated" in end.message) == (TaskState.DROPPED, True)


def subscribes_again(agent: Agent) -> list[ExecutorMessage]:
    return told(subscribes(agent, stream_id=2))[1:]

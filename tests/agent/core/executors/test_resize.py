"""The limits of an executor follow its tasks."""

import pytest
from msgspec.structs import replace

from tests.harness.agent.one_agent import (
    INFO,
    KEY,
    OTHER,
    RULES,
    CountedStamps,
    of_type,
    on_disk,
    said,
    welcomed_agent,
)
from tests.harness.agent.one_executor import (
    EXECUTOR,
    FENCE,
    WHO,
    agent_with_executor,
    executor_started,
    reports,
    run_by,
    task_of,
)
from trimast.agent.core.dispatch import Agent
from trimast.agent.core.effects import ResizeProcess, SendToExecutor, StartProcess
from trimast.agent.core.events import DeadlinePassed, MemoryExceeded, ProcessExited, RunTasks
from trimast.agent.core.executor_messages import Launch
from trimast.agent.core.executors.launch import SHRINK_DELAY_MS
from trimast.agent.core.recovery import recover
from trimast.agent.core.write_ahead import records_of
from trimast.model.agent_link import RunTask
from trimast.model.ids import TaskId, TaskKey
from trimast.model.resources import Resources
from trimast.model.status_update import StatusReason
from trimast.model.task import Limits
from trimast.model.task_lifecycle import TaskState


def cpus(milli: int) -> Resources:
    return Resources.of({"cpus": milli})


def run_limited(limits: Limits, key: TaskKey = OTHER) -> RunTasks:
    task = replace(task_of(key), limits=limits)
    return RunTasks((RunTask(key.framework_id, task, 8, "user", framework=WHO),))


def test_an_executor_starts_with_the_limits_of_itself_and_its_first_tasks() -> None:
    agent = welcomed_agent()
    said(agent, RunTasks((*run_by().tasks, *run_by(OTHER, fence=8).tasks)))
    [order] = of_type(on_disk(agent), StartProcess)
    assert isinstance(order, StartProcess)
    assert (order.task.resources, order.task.limits) == (cpus(250), ())
    assert of_type(agent.handle(executor_started(), 0), ResizeProcess) == []


def test_the_limits_grow_before_a_new_task_and_shrink_after_it_exits() -> None:
    agent = agent_with_executor()
    first = said(agent, run_by(OTHER, fence=8))
    assert of_type(first, ResizeProcess) == [
        ResizeProcess(EXECUTOR.process_key, FENCE, cpus(250), ())
    ]
    assert of_type(first, SendToExecutor) == []
    then = on_disk(agent)
    assert (of_type(then, ResizeProcess), len(of_type(then, SendToExecutor))) == ([], 1)
    assert isinstance(of_type(then, SendToExecutor)[0].message, Launch)  # type: ignore[union-attr]
    assert of_type(reports(agent, 9, TaskState.FINISHED), ResizeProcess) == []
    assert of_type(agent.handle(DeadlinePassed(), SHRINK_DELAY_MS), ResizeProcess) == [
        ResizeProcess(EXECUTOR.process_key, FENCE, cpus(150), ())
    ]


def test_a_task_that_replaces_a_finished_one_causes_no_resize() -> None:
    agent = agent_with_executor()
    said(agent, run_by(OTHER, fence=8))
    effects = reports(agent, 9, TaskState.FINISHED)
    effects += said(agent, run_by(KEY._replace(task_id=TaskId("third")), fence=9))
    assert of_type(effects, ResizeProcess) == []


@pytest.mark.parametrize(
    ("named", "together"),
    [
        ((("cpus", 500),), (("cpus", 650),)),
        ((("cpus", None), ("mem", 64_000)), (("cpus", None), ("mem", 64_000))),
    ],
)
def test_limits_are_added_and_one_unlimited_task_lifts_them(
    named: Limits, together: Limits
) -> None:
    agent = agent_with_executor()
    effects = said(agent, run_limited(named))
    bound = ResizeProcess(EXECUTOR.process_key, FENCE, cpus(250), together)
    assert of_type(effects, ResizeProcess) == [bound]


def test_the_limits_are_set_again_after_a_restart_of_the_agent() -> None:
    agent = agent_with_executor()
    said(agent, run_limited((("cpus", 500),)))
    on_disk(agent)
    state, _ = recover(records_of(agent.state), RULES, INFO)
    next_life = Agent(state, CountedStamps())
    bound = ResizeProcess(EXECUTOR.process_key, FENCE, cpus(250), (("cpus", 650),))
    assert of_type(next_life.handle(executor_started(), 0), ResizeProcess) == [bound]


def test_its_tasks_fail_for_memory_if_the_executor_did() -> None:
    agent = agent_with_executor()
    memory = MemoryExceeded(32 << 20, 1 << 20, 32 << 20)
    agent.handle(ProcessExited(EXECUTOR.process_key, FENCE, None, 9, memory), 0)
    last = agent.state.tasks[KEY].stream.unacknowledged[-1]
    assert (last.state, last.reason) == (
        TaskState.FAILED,
        StatusReason.CONTAINER_LIMITATION_MEMORY,
    )
    assert last.message.startswith("Executor terminated: Memory limit exceeded: Requested: 32.0MB")

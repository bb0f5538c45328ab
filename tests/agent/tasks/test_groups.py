"""Tasks of a group end together if one of them fails."""

from msgspec.structs import replace

from agent import events as ev
from agent.dispatch import Agent
from agent.effects import ReleaseSandbox, StartProcess, TerminateProcess
from agent.journaling import records_of
from agent.recovering import recover
from tests.agent.one_agent import (
    FRAMEWORK,
    INFO,
    KEY,
    OTHER,
    RULES,
    CountedStamps,
    of_type,
    on_disk,
    said,
    started,
    task_info,
    welcomed_agent,
)
from trimast.model.agent_link import KillTask, ReportsTaken, RunTask
from trimast.model.executor import ExecutorInfo, ExecutorKind
from trimast.model.ids import ExecutorId, ExecutorKey
from trimast.model.task_lifecycle import TaskState

FENCE = 7
NAME = ExecutorId("g")
SHARED = ExecutorKey(FRAMEWORK, NAME)
GROUP = ExecutorInfo(NAME, ExecutorKind.DEFAULT)
BOTH = ev.RunTasks(
    tuple(
        RunTask(k.framework_id, replace(task_info(k), executor=GROUP), FENCE, "")
        for k in (KEY, OTHER)
    )
)


def agent_with_group() -> Agent:
    agent = welcomed_agent()
    said(agent, BOTH)
    on_disk(agent)
    for key in (KEY, OTHER):
        agent.handle(started(key), 0)
    on_disk(agent)
    return agent


def test_the_processes_of_a_group_share_a_directory() -> None:
    agent = welcomed_agent()
    said(agent, BOTH)
    orders = of_type(on_disk(agent), StartProcess)
    assert [(o.key, o.group) for o in orders if isinstance(o, StartProcess)] == [
        (KEY, NAME),
        (OTHER, NAME),
    ]
    assert agent.state.executors == {}
    assert agent.state.tasks[KEY].stream.unacknowledged[0].executor_id == NAME


def test_when_one_fails_the_others_are_killed() -> None:
    agent = agent_with_group()
    effects = agent.handle(ev.ProcessExited(KEY, FENCE, 1, None), 0)
    assert of_type(effects, TerminateProcess) == [TerminateProcess(OTHER, FENCE, by_order=True)]
    agent.handle(ev.ProcessExited(OTHER, FENCE, None, 15), 0)
    assert agent.state.tasks[OTHER].state is TaskState.KILLED


def test_when_one_finishes_the_others_keep_running() -> None:
    agent = agent_with_group()
    effects = agent.handle(ev.ProcessExited(KEY, FENCE, 0, None), 0)
    assert of_type(effects, TerminateProcess) == []
    assert of_type(agent.handle(ev.DeadlinePassed(), 100_000), TerminateProcess) == []


def test_killing_a_task_before_it_starts_kills_the_others() -> None:
    agent = welcomed_agent()
    said(agent, BOTH)
    said(agent, ev.KillTasks((KillTask(*KEY, None),)))
    assert [task.state for task in agent.state.tasks.values()] == [TaskState.KILLED] * 2
    assert of_type(on_disk(agent), StartProcess) == []


def test_the_rest_of_a_broken_group_is_killed_after_a_restart() -> None:
    agent = agent_with_group()
    agent.handle(ev.ProcessExited(KEY, FENCE, 1, None), 0)
    state, _ = recover(records_of(agent.state), RULES, INFO)
    again = Agent(state, CountedStamps(made=100))
    effects = again.handle(ev.ProcessStarted(OTHER, FENCE, 42, 99), 0)
    assert TerminateProcess(OTHER, FENCE, by_order=True) in effects


def test_the_shared_directory_is_released_with_the_last_task() -> None:
    agent = agent_with_group()
    for key in (KEY, OTHER):
        agent.handle(ev.ProcessExited(key, FENCE, 0, None), 0)
    on_disk(agent)
    first, second = (agent.state.tasks[key].stream.unacknowledged[-1].uuid for key in (KEY, OTHER))
    assert said(agent, ReportsTaken((first,)))[0] == ReleaseSandbox(KEY, FENCE)
    taken = said(agent, ReportsTaken((second,)))
    assert of_type(taken, ReleaseSandbox) == [
        ReleaseSandbox(OTHER, FENCE),
        ReleaseSandbox(SHARED.process_key, FENCE),
    ]

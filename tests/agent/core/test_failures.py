"""After a failure of its core, the agent gives up the tasks that it was working on."""

import pytest

from tests.harness.agent.one_agent import (
    EPOCH,
    INFO,
    KEY,
    LINK,
    OTHER,
    RULES,
    CountedStamps,
    agent_with_running_task,
    of_type,
    on_disk,
    records_in,
    run_order,
    said,
    started,
    welcome,
    welcomed_agent,
)
from tests.harness.agent.one_executor import agent_with_executor
from trimast.agent.core import events as ev
from trimast.agent.core.dispatch import Agent
from trimast.agent.core.effects import AgentEffect, FindProcess
from trimast.agent.core.failures import CRASH_MESSAGE, give_up, split_suspect_order, tasks_of
from trimast.agent.core.records import TaskAccepted
from trimast.agent.core.recovery import recover
from trimast.agent.core.tasks.reports import forget
from trimast.agent.core.write_ahead import records_of
from trimast.model.agent_link import KillTask, PauseTask
from trimast.model.ids import LaunchId
from trimast.model.status_update import StatusReason
from trimast.model.task_lifecycle import TaskState

KILL = ev.KillTasks((KillTask(*KEY, None), KillTask(*OTHER, None)))


def restarted(before: Agent, *failed: LaunchId) -> tuple[Agent, list[AgentEffect]]:
    state, found = recover(records_of(before.state), RULES, INFO)
    agent = Agent(state, CountedStamps(made=100))
    return agent, give_up(state, failed, found, agent.stamps)


@pytest.mark.parametrize(
    ("event", "tasks"),
    [
        (ev.OrderReceived(LINK, EPOCH, run_order(OTHER, 8)), [LaunchId(OTHER, 8)]),
        (ev.OrderReceived(LINK, EPOCH, KILL), [LaunchId(KEY, 7)]),
        (ev.OrderReceived(LINK, EPOCH, ev.UnreadableOrder(("x",), KILL)), [LaunchId(KEY, 7)]),
        (ev.OrderReceived(LINK, EPOCH, ev.UnreadableOrder(("x",))), []),
        (ev.ProcessExited(KEY, 7, 0, None), [LaunchId(KEY, 7)]),
        (ev.ProcessExited(KEY, 6, 0, None), []),
        (ev.DeadlinePassed(), []),
    ],
)
def test_an_event_is_about_tasks(event: ev.AgentEvent, tasks: list[LaunchId]) -> None:
    assert tasks_of(event, agent_with_running_task().state) == tasks


def test_an_order_with_a_suspect_is_handled_one_by_one() -> None:
    both = ev.RunTasks(run_order().tasks + run_order(OTHER, 8).tasks)
    assert split_suspect_order(both, [OTHER]) == [run_order(), run_order(OTHER, 8)]
    assert split_suspect_order(KILL, [KEY]) == [ev.KillTasks((kill,)) for kill in KILL.tasks]
    assert split_suspect_order(both, []) == [both]
    assert split_suspect_order(welcome(), [KEY]) == [welcome()]


def test_a_task_that_was_never_recorded_is_refused() -> None:
    agent, _ = restarted(welcomed_agent(), LaunchId(KEY, 7))
    [update] = agent.state.tasks[KEY].stream.unacknowledged
    assert (update.state, update.reason) == (TaskState.ERROR, StatusReason.TASK_INVALID)
    assert update.message == CRASH_MESSAGE
    agent.handle(ev.LinkOpened(LINK), 0)
    said(agent, welcome())
    said(agent, ev.RunTasks(run_order().tasks + run_order(OTHER, 8).tasks))
    on_disk(agent)
    assert agent.state.tasks[KEY].state is TaskState.ERROR
    assert agent.state.tasks[OTHER].is_live


def test_a_running_task_is_not_looked_for_and_the_others_are() -> None:
    before = agent_with_running_task()
    said(before, run_order(OTHER, 8))
    on_disk(before)
    before.handle(started(OTHER, 8), 0)
    agent, effects = restarted(before, LaunchId(KEY, 7))
    looked_for = [e.key for e in of_type(effects, FindProcess) if isinstance(e, FindProcess)]
    assert looked_for == [OTHER]
    assert agent.state.tasks[KEY].state is TaskState.ERROR


def test_a_task_is_given_up_once() -> None:
    once, _ = restarted(welcomed_agent(), LaunchId(KEY, 7))
    twice, effects = restarted(once, LaunchId(KEY, 7))
    assert twice.state.tasks[KEY].stream.newest == 1
    assert effects == restarted(once)[1]


def test_an_agent_without_an_id_has_no_tasks() -> None:
    state, found = recover([], RULES, INFO)
    assert give_up(state, [LaunchId(KEY, 7)], found, CountedStamps()) == found


@pytest.mark.parametrize(
    "order", [KILL, ev.PauseTasks((PauseTask(*KEY, True), PauseTask(*OTHER, True)))]
)
def test_an_order_without_suspects_stays_whole(order: ev.Order) -> None:
    assert split_suspect_order(order, []) == [order]


def test_a_refused_task_is_recorded_and_refused_only_once() -> None:
    agent, effects = restarted(welcomed_agent(), LaunchId(KEY, 7))
    assert TaskAccepted(KEY, 7) in records_in(effects)
    forget(agent.state, agent.state.tasks[KEY])
    agent, _ = restarted(agent, LaunchId(KEY, 7))
    assert not agent.state.tasks


def test_a_later_launch_and_the_task_of_an_executor_are_spared() -> None:
    for before, fence in ((agent_with_running_task(), 6), (agent_with_executor(), 7)):
        agent, _ = restarted(before, LaunchId(KEY, fence))
        assert agent.state.tasks[KEY].is_live

"""Pausing and resuming tasks."""

import pytest
from msgspec.structs import replace

from agent.dispatch import Agent
from agent.effects import PauseProcess
from agent.events import KillTasks, PauseTasks, ProcessPaused
from agent.log_notes import OrderRefusal, RefuseOrder
from tests.agent.one_agent import (
    EPOCH,
    KEY,
    LINK,
    OTHER,
    agent_with_running_task,
    on_disk,
    report,
    run_order,
    said,
    welcomed_agent,
)
from trimast.model.agent_link import KillTask, PauseTask, StatusReports
from trimast.model.ids import TaskKey
from trimast.model.task_lifecycle import TaskState


def pause(paused: bool = True, key: TaskKey = KEY) -> PauseTasks:
    return PauseTasks((PauseTask(*key, paused),))


def told(agent: Agent, paused: bool) -> list[object]:
    """The effects after the process was paused."""
    effects = agent.handle(ProcessPaused(KEY, 7, paused), 0)
    return [*effects[1:], *on_disk(agent)] if effects else []


def test_a_running_task_is_paused_and_reported() -> None:
    agent = agent_with_running_task()
    assert said(agent, pause()) == [PauseProcess(KEY, 7, True)]
    paused = replace(report(3, TaskState.RUNNING, message="Paused"), is_paused=True)
    assert told(agent, True) == [StatusReports(LINK, (paused,))]
    assert told(agent, True) == []
    assert said(agent, pause(False)) == [PauseProcess(KEY, 7, False)]
    goes_on = report(4, TaskState.RUNNING, message="Resumed")
    assert told(agent, False) == [StatusReports(LINK, (goes_on,))]


def test_an_unknown_task_is_not_paused() -> None:
    agent = welcomed_agent()
    unknown = RefuseOrder(OrderRefusal.TASK_UNKNOWN, EPOCH, OTHER)
    assert said(agent, pause(key=OTHER)) == [unknown]
    said(agent, run_order())
    assert said(agent, pause()) == [RefuseOrder(OrderRefusal.NOT_RUNNING, EPOCH, KEY, 7)]


@pytest.mark.parametrize("paused", [True, False])
def test_a_task_that_is_being_killed_is_not_paused(paused: bool) -> None:
    agent = agent_with_running_task()
    said(agent, KillTasks((KillTask(*KEY, None),)))
    assert said(agent, pause(paused)) == [RefuseOrder(OrderRefusal.NOT_RUNNING, EPOCH, KEY, 7)]

"""An agent that stops with its tasks tells the leader first."""

import pytest

from tests.harness.agent.one_agent import (
    KEY,
    LINK,
    OTHER,
    RULES,
    agent_with_running_task,
    feed,
    last_report,
    of_type,
    run_order,
    said,
    welcomed_agent,
)
from trimast.agent.core import events as ev
from trimast.model.agent_link import Hello, LinkId, StopAnnounced
from trimast.model.task_lifecycle import TaskState

STOP = ev.StopRequested(end_tasks=True)


def test_the_stop_is_announced_first_and_once() -> None:
    agent = agent_with_running_task()
    assert feed(agent, STOP)[0] == StopAnnounced(LINK)
    assert feed(agent, STOP) == []


def test_a_restart_announces_nothing_until_it_becomes_a_stop() -> None:
    agent = welcomed_agent()
    said(agent, run_order())
    assert not of_type(feed(agent, ev.StopRequested(end_tasks=False)), StopAnnounced)
    assert of_type(feed(agent, STOP), StopAnnounced)


def test_the_next_hello_repeats_the_announcement() -> None:
    agent = agent_with_running_task()
    feed(agent, STOP, ev.LinkClosed(LINK, "the leader has died"))
    [hello] = feed(agent, ev.LinkOpened(LinkId(2)))
    assert isinstance(hello, Hello)
    assert hello.is_stopping


def test_a_late_launch_is_declined() -> None:
    agent = agent_with_running_task()
    feed(agent, STOP)
    said(agent, run_order(OTHER, fence=8))
    assert last_report(agent, OTHER).state is TaskState.DROPPED


@pytest.mark.parametrize(
    ("grace_ms", "due_ms"), [(45_000, 45_000), (RULES.stop_grace_ms + 1, RULES.stop_grace_ms)]
)
def test_a_task_gets_its_grace_period_up_to_a_limit(grace_ms: int, due_ms: int) -> None:
    agent = agent_with_running_task(kill_grace_ms=grace_ms)
    feed(agent, STOP)
    kill = agent.state.tasks[KEY].kill
    assert kill is not None
    assert kill.due_ms == due_ms

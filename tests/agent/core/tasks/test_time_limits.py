"""An agent changes the time limit of a task, and remembers the change."""

import pytest

from tests.harness.agent.job_tasks import KEY, a_job, agent_running, order_for
from tests.harness.agent.one_agent import (
    INFO,
    RULES,
    CountedStamps,
    of_type,
    on_disk,
    records_in,
    said,
    started,
    welcomed_agent,
)
from trimast.agent.core import events as ev
from trimast.agent.core.dispatch import Agent
from trimast.agent.core.effects import TerminateProcess
from trimast.agent.core.recovery import recover
from trimast.agent.core.tasks.checks import TICK_MS
from trimast.agent.core.write_ahead import records_of
from trimast.model.agent_link import SetTimeLimit

ORDER = SetTimeLimit(KEY.task_id, 5_000)


def is_stopped_at(agent: Agent, now_ms: int) -> bool:
    effects = agent.handle(ev.DeadlinePassed(), now_ms)
    return bool(of_type(effects, TerminateProcess))


@pytest.mark.parametrize("fields", [{}, {"time_limit": "2s"}, {"time_limit": "1h"}])
def test_the_new_limit_counts_from_the_start(fields: dict[str, str]) -> None:
    agent = agent_running(**fields)
    said(agent, ORDER, now_ms=1_000)
    assert not is_stopped_at(agent, 4_999)
    assert is_stopped_at(agent, 5_000)


def test_a_task_that_is_starting_gets_the_new_limit() -> None:
    agent = welcomed_agent()
    said(agent, ev.RunTasks((order_for(a_job(time_limit="2s")),)))
    said(agent, ORDER)
    on_disk(agent)
    agent.handle(started(KEY), 1_000)
    assert not is_stopped_at(agent, 5_999)
    assert is_stopped_at(agent, 6_000)


def test_the_new_limit_survives_a_restart() -> None:
    agent = agent_running(time_limit="2s")
    journal = [*records_of(agent.state)]
    journal += records_in(said(agent, ORDER))
    assert not records_in(said(agent, ORDER))
    agent = Agent(recover(journal, RULES, INFO)[0], CountedStamps(100))
    started_ms = started().start_ticks * TICK_MS
    agent.handle(started(KEY), started_ms + 3_000)
    assert not is_stopped_at(agent, started_ms + 4_999)
    assert is_stopped_at(agent, started_ms + 5_000)


def test_a_task_that_has_exited_is_not_stopped() -> None:
    agent = agent_running(time_limit="1h")
    agent.handle(ev.ExitObserved(KEY, 7), 0)
    said(agent, ORDER)
    assert not is_stopped_at(agent, 5_000)

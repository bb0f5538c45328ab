"""Tasks get SIGTERM, and SIGKILL after the grace period."""

import pytest

from agent import effects as fx
from agent.checkpoints.records import StatusReported
from agent.events import DeadlinePassed, KillTasks, ProcessExited, StartFailed
from agent.log_notes import LogTaskFinished, OrderRefusal, RefuseOrder
from agent.timers import Timer, TimerKind
from tests.agent.one_agent import (
    EPOCH,
    KEY,
    LINK,
    STARTING,
    agent_with_running_task,
    of_type,
    on_disk,
    report,
    run_order,
    said,
    started,
    welcomed_agent,
)
from trimast.model import agent_link
from trimast.model.agent_link import KillTask
from trimast.model.status_update import StatusReason, StatusSource
from trimast.model.task_lifecycle import TaskState

TERMINATE = fx.TerminateProcess(KEY, 7)
FORCE = fx.KillProcess(KEY, 7)


def kill(grace_ms: int | None = None) -> KillTasks:
    return KillTasks((KillTask(*KEY, grace_ms),))


@pytest.mark.parametrize(
    ("ordered_ms", "tasks_own_ms", "due_ms"),
    [(None, None, 3_000), (None, 500, 500), (200, 500, 200), (200, None, 200)],
)
def test_a_task_that_does_not_end_in_time_is_killed(
    ordered_ms: int | None, tasks_own_ms: int | None, due_ms: int
) -> None:
    agent = agent_with_running_task(kill_grace_ms=tasks_own_ms)
    assert said(agent, kill(ordered_ms)) == [TERMINATE]
    assert agent.next_deadline_ms() == due_ms
    assert agent.handle(DeadlinePassed(), due_ms - 1) == []
    assert agent.handle(DeadlinePassed(), due_ms) == [FORCE]


def test_without_a_grace_period_a_task_is_killed_at_once() -> None:
    agent = agent_with_running_task()
    assert said(agent, kill(0)) == [TERMINATE, FORCE]


def test_a_task_that_ends_in_time_gets_no_sigkill() -> None:
    agent = agent_with_running_task()
    said(agent, kill())
    agent.handle(ProcessExited(KEY, 7, None, 15), 10)
    assert of_type(agent.handle(DeadlinePassed(), 9_000), fx.KillProcess) == []


def test_of_two_kill_orders_the_earlier_deadline_applies() -> None:
    agent = agent_with_running_task()
    said(agent, kill(3_000))
    assert said(agent, kill(9_000)) == []
    assert said(agent, kill(100)) == []
    assert agent.handle(DeadlinePassed(), 100) == [FORCE]


def test_a_task_killed_before_it_is_recorded_never_starts() -> None:
    agent = welcomed_agent()
    said(agent, run_order())
    killed = report(
        2,
        TaskState.KILLED,
        source=StatusSource.AGENT,
        reason=StatusReason.TASK_KILLED_DURING_LAUNCH,
        message="Killed before it was started",
    )
    assert said(agent, kill()) == [
        LogTaskFinished(
            KEY,
            7,
            TaskState.KILLED,
            "Killed before it was started",
            StatusReason.TASK_KILLED_DURING_LAUNCH,
        ),
        fx.WriteRecords(4, (StatusReported(killed),)),
    ]
    effects = on_disk(agent)
    assert of_type(effects, fx.StartProcess) == []
    assert effects == [agent_link.StatusReports(LINK, (STARTING, killed))]


def test_a_task_killed_while_it_starts_gets_sigterm_once_it_runs() -> None:
    agent = welcomed_agent()
    said(agent, run_order())
    on_disk(agent)
    assert said(agent, kill(1_000)) == [fx.CancelStart(KEY, 7)]
    assert agent.handle(started(), 10)[1:] == [TERMINATE]
    assert FORCE not in agent.handle(DeadlinePassed(), 999)
    assert FORCE in agent.handle(DeadlinePassed(), 1_000)


def test_if_the_grace_period_is_over_by_then_it_gets_sigkill_too() -> None:
    agent = welcomed_agent()
    said(agent, run_order())
    on_disk(agent)
    said(agent, kill(1_000))
    assert agent.handle(started(), 2_000)[1:] == [TERMINATE, FORCE]


def test_a_killed_task_that_cannot_start_is_reported_as_killed() -> None:
    agent = welcomed_agent()
    said(agent, run_order())
    on_disk(agent)
    said(agent, kill())
    [note, _write] = agent.handle(StartFailed(KEY, 7, "no such file"), 0)
    assert note == LogTaskFinished(
        KEY, 7, TaskState.KILLED, "no such file", StatusReason.TASK_KILLED_DURING_LAUNCH
    )


def test_killing_an_unknown_task_is_refused() -> None:
    agent = welcomed_agent()
    assert said(agent, kill()) == [RefuseOrder(OrderRefusal.TASK_UNKNOWN, EPOCH, KEY)]


def test_killing_an_ended_task_does_nothing() -> None:
    agent = agent_with_running_task()
    agent.handle(ProcessExited(KEY, 7, 0, None), 0)
    assert said(agent, kill()) == []


def test_no_timer_is_left_after_a_killed_task() -> None:
    agent = agent_with_running_task()
    said(agent, kill())
    agent.handle(ProcessExited(KEY, 7, None, 15), 10)
    assert not agent.state.timers.is_set(Timer(TimerKind.KILL, KEY))

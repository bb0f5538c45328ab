"""Tasks get SIGTERM, and SIGKILL after the grace period."""

import pytest
from msgspec.structs import replace

from tests.harness.agent.one_agent import (
    EPOCH,
    FRAMEWORK,
    INFO,
    KEY,
    LINK,
    OTHER,
    RULES,
    STARTING,
    CountedStamps,
    agent_with_running_task,
    feed,
    last_report,
    of_type,
    on_disk,
    report,
    run_order,
    said,
    started,
    task_info,
    welcomed_agent,
)
from trimast.agent.core import effects as fx
from trimast.agent.core import events as ev
from trimast.agent.core.dispatch import Agent
from trimast.agent.core.effects import PauseProcess, ReleaseSandbox, StartProcess, TerminateProcess
from trimast.agent.core.events import DeadlinePassed, PauseTasks, StartFailed
from trimast.agent.core.log_effects import LogTaskFinished, OrderRefusal, RefuseOrder
from trimast.agent.core.records import StatusReported
from trimast.agent.core.recovery import recover
from trimast.agent.core.timers import Timer, TimerKind
from trimast.agent.core.write_ahead import records_of
from trimast.model import agent_link
from trimast.model.agent_link import KillTask, PauseTask, ReportsTaken, RunTask, StatusReports
from trimast.model.ids import ExecutorId, ExecutorKey, TaskKey
from trimast.model.status_update import StatusReason, StatusSource
from trimast.model.task import ExecutorInfo, ExecutorKind
from trimast.model.task_lifecycle import TaskState

TERMINATE = fx.TerminateProcess(KEY, 7)
FORCE = fx.KillProcess(KEY, 7)


def kill(grace_ms: int | None = None) -> ev.KillTasks:
    return ev.KillTasks((KillTask(*KEY, grace_ms),))


@pytest.mark.parametrize(
    ("ordered_ms", "tasks_own_ms", "due_ms"),
    [(None, None, 3_000), (None, 500, 500), (200, 500, 200), (200, None, 200)],
)
def test_a_task_that_does_not_exit_in_time_is_killed(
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


def test_a_task_that_exits_in_time_gets_no_sigkill() -> None:
    agent = agent_with_running_task()
    said(agent, kill())
    agent.handle(ev.ProcessExited(KEY, 7, None, 15), 10)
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


def test_killing_a_finished_task_does_nothing() -> None:
    agent = agent_with_running_task()
    agent.handle(ev.ProcessExited(KEY, 7, 0, None), 0)
    assert said(agent, kill()) == []


def test_no_timer_is_left_after_a_killed_task() -> None:
    agent = agent_with_running_task()
    said(agent, kill())
    agent.handle(ev.ProcessExited(KEY, 7, None, 15), 10)
    assert not agent.state.timers.is_set(Timer(TimerKind.KILL, KEY))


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
    assert of_type(effects, TerminateProcess) == [
        TerminateProcess(OTHER, FENCE, reports_killed=True)
    ]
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
    assert TerminateProcess(OTHER, FENCE, reports_killed=True) in effects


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


def pause(paused: bool = True, key: TaskKey = KEY) -> PauseTasks:
    return PauseTasks((PauseTask(*key, paused),))


def told(agent: Agent, paused: bool) -> list[object]:
    """The effects after the process was paused."""
    effects = agent.handle(ev.ProcessPaused(KEY, 7, paused), 0)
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
    said(agent, ev.KillTasks((KillTask(*KEY, None),)))
    assert said(agent, pause(paused)) == [RefuseOrder(OrderRefusal.NOT_RUNNING, EPOCH, KEY, 7)]


def test_a_kill_order_takes_precedence_over_the_stop_of_the_agent() -> None:
    agent = agent_with_running_task()
    feed(agent, ev.StopRequested(end_tasks=True))
    said(agent, ev.KillTasks((KillTask(*KEY, None),)))
    feed(agent, ev.ProcessExited(KEY, 7, None, 15))
    assert last_report(agent).state is TaskState.KILLED


def test_a_pause_that_completes_after_the_exit_is_not_reported() -> None:
    agent = agent_with_running_task()
    feed(agent, ev.ProcessExited(KEY, 7, 0, None), ev.ProcessPaused(KEY, 7, paused=True))
    assert last_report(agent).state is TaskState.FINISHED

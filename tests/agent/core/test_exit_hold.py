"""Exits between Slurm's SIGCONT and its SIGTERM."""

from tests.harness.agent.one_agent import KEY, agent_with_running_task, feed, last_report
from trimast.agent.core import events as ev
from trimast.agent.core.exit_hold import HOLD_MS
from trimast.agent.core.timers import Timer, TimerKind
from trimast.model.task_lifecycle import TaskState

SUCCESS = ev.ProcessExited(KEY, 7, exit_code=0, signal=None)


def test_an_exit_between_the_warning_and_the_stop_belongs_to_the_stop() -> None:
    agent = agent_with_running_task()
    feed(agent, ev.StopExpected(), SUCCESS)
    feed(agent, ev.DeadlinePassed(), ev.StopRequested(end_tasks=True), now_ms=HOLD_MS - 1)
    assert last_report(agent).state is TaskState.LOST


def test_an_exit_before_the_warning_is_reported_at_once() -> None:
    agent = agent_with_running_task()
    feed(agent, SUCCESS, ev.StopExpected())
    assert last_report(agent).state is TaskState.FINISHED


def test_without_a_stop_a_success_stands_although_its_time_limit_passes_in_the_hold() -> None:
    agent = agent_with_running_task()
    agent.state.timers.set(Timer(TimerKind.COMPLETION, KEY), HOLD_MS // 2)
    feed(agent, ev.StopExpected(), SUCCESS)
    assert last_report(agent).state is TaskState.RUNNING
    feed(agent, ev.DeadlinePassed(), now_ms=HOLD_MS)
    assert last_report(agent).state is TaskState.FINISHED

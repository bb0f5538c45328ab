"""Checks and time limits of running tasks."""

import pytest
from msgspec.structs import replace

from tests.harness.agent.job_tasks import agent_running
from tests.harness.agent.one_agent import (
    AGENT,
    INFO,
    KEY,
    LINK,
    OTHER,
    RULES,
    CountedStamps,
    feed,
    last_report,
    of_type,
    on_disk,
    restart,
    said,
    started,
    task_info,
    welcome,
    welcomed_agent,
)
from trimast.agent.core import events as ev
from trimast.agent.core.dispatch import Agent
from trimast.agent.core.effects import AgentEffect, KillProcess, RunProbe, TerminateProcess
from trimast.agent.core.events import ProbeCompleted
from trimast.agent.core.recovery import recover
from trimast.agent.core.tasks.checks import TICK_MS
from trimast.agent.core.tasks.task import ProbePurpose
from trimast.agent.core.write_ahead import records_of
from trimast.model.agent_link import Inventory, KillTask, RunTask
from trimast.model.checks import Check, CheckResult, HealthCheck, Probe, ProbeKind
from trimast.model.command import CommandInfo
from trimast.model.ids import JOBS, TaskKey
from trimast.model.status_update import StatusReason
from trimast.model.task import TaskInfo
from trimast.model.task_lifecycle import TaskState

FENCE = 7
HTTP = Probe(ProbeKind.HTTP, port=80)
CHECK = Check(HTTP, delay_ms=1_000, interval_ms=500, timeout_ms=200)
HEALTH = HealthCheck(CHECK, failures_max=2, grace_ms=3_000)


def agent_with(task: TaskInfo) -> Agent:
    agent = welcomed_agent()
    said(agent, ev.RunTasks((RunTask(KEY.framework_id, task, FENCE, "user"),)))
    on_disk(agent)
    agent.handle(started(), 0)
    on_disk(agent)
    return agent


def healthy_task() -> TaskInfo:
    command = CommandInfo("true", environment=(("A", "1"),))
    return replace(task_info(), command=command, health_check=HEALTH)


def ended(
    agent: Agent,
    now_ms: int,
    is_healthy: bool,
    of: ProbePurpose = ProbePurpose.HEALTH,
    code: int = 0,
) -> list[AgentEffect]:
    number = agent.state.tasks[KEY].probes[of].tries
    result = CheckResult(ProbeKind.HTTP, status_code=code)
    event = ProbeCompleted(KEY, FENCE, of, number, result, is_healthy, "why")
    return agent.handle(event, now_ms)


def tries(agent: Agent, now_ms: int) -> list[AgentEffect]:
    return of_type(agent.handle(ev.DeadlinePassed(), now_ms), RunProbe)


def reports(agent: Agent) -> int:
    return agent.state.tasks[KEY].stream.newest


def test_the_first_check_runs_after_the_delay_with_the_tasks_environment() -> None:
    agent = agent_with(healthy_task())
    assert tries(agent, 999) == []
    assert tries(agent, 1_000) == [
        RunProbe(AGENT, KEY, FENCE, ProbePurpose.HEALTH, 1, HTTP, 200, (("A", "1"),), "user")
    ]


def test_the_next_check_runs_an_interval_after_the_last_one_finishes() -> None:
    agent = agent_with(healthy_task())
    tries(agent, 1_000)
    assert tries(agent, 5_000) == []
    ended(agent, 5_100, is_healthy=True)
    assert tries(agent, 5_599) == []
    assert len(tries(agent, 5_600)) == 1


def test_health_is_reported_when_it_changes() -> None:
    agent = agent_with(healthy_task())
    tries(agent, 1_000)
    ended(agent, 1_100, is_healthy=True)
    report = last_report(agent)
    assert (report.state, report.healthy) == (TaskState.RUNNING, True)
    assert report.reason is StatusReason.TASK_HEALTH_CHECK_STATUS_UPDATED
    made = reports(agent)
    tries(agent, 1_600)
    ended(agent, 1_700, is_healthy=True)
    assert reports(agent) == made
    tries(agent, 2_200)
    ended(agent, 2_300, is_healthy=False)
    assert (last_report(agent).healthy, last_report(agent).message) == (False, "why")


def test_failures_in_the_grace_period_count_only_after_a_success() -> None:
    agent = agent_with(healthy_task())
    made = reports(agent)
    tries(agent, 1_000)
    ended(agent, 3_000, is_healthy=False)
    assert reports(agent) == made
    tries(agent, 3_500)
    ended(agent, 3_501, is_healthy=False)
    assert last_report(agent).healthy is False


def test_too_many_failures_in_a_row_kill_the_task() -> None:
    agent = agent_with(healthy_task())
    tries(agent, 4_000)
    assert of_type(ended(agent, 4_000, is_healthy=False), TerminateProcess) == []
    tries(agent, 4_500)
    assert of_type(ended(agent, 4_500, is_healthy=False), TerminateProcess) != []
    agent.handle(ev.ProcessExited(KEY, FENCE, None, 15), 4_600)
    assert (last_report(agent).state, last_report(agent).healthy) == (TaskState.KILLED, False)
    assert tries(agent, 60_000) == []


def test_a_success_resets_the_count_of_failures() -> None:
    agent = agent_with(healthy_task())
    for now_ms, is_healthy in ((4_000, False), (4_500, True), (5_000, False)):
        tries(agent, now_ms)
        assert of_type(ended(agent, now_ms, is_healthy), TerminateProcess) == []


def test_changed_check_results_are_reported_and_never_kill_the_task() -> None:
    agent = agent_with(replace(task_info(), check=CHECK))
    assert last_report(agent).check == CheckResult(ProbeKind.HTTP)
    for now_ms, code, made in ((1_000, 500, 3), (1_500, 500, 3), (2_000, 200, 4)):
        tries(agent, now_ms)
        ended(agent, now_ms, False, ProbePurpose.CHECK, code)
        assert reports(agent) == made
        assert last_report(agent).check == CheckResult(ProbeKind.HTTP, status_code=code)
        assert last_report(agent).reason is StatusReason.TASK_CHECK_STATUS_UPDATED


def test_a_late_result_is_ignored() -> None:
    agent = agent_with(healthy_task())
    tries(agent, 1_000)
    result = CheckResult(ProbeKind.HTTP)
    assert (
        agent.handle(ProbeCompleted(KEY, FENCE + 1, ProbePurpose.HEALTH, 1, result, True), 1_000)
        == []
    )
    assert (
        agent.handle(ProbeCompleted(KEY, FENCE, ProbePurpose.HEALTH, 9, result, True), 1_000) == []
    )


def test_a_task_that_exceeds_its_run_time_is_killed_and_failed() -> None:
    agent = agent_with(replace(task_info(), max_completion_ms=10_000))
    effects = agent.handle(ev.DeadlinePassed(), 10_000)
    assert of_type(effects, TerminateProcess) == [
        TerminateProcess(KEY, FENCE, reports_killed=False)
    ]
    forced = agent.handle(ev.DeadlinePassed(), 10_000 + RULES.kill_grace_ms)
    assert of_type(forced, KillProcess) == [KillProcess(KEY, FENCE)]
    agent.handle(ev.ProcessExited(KEY, FENCE, None, 9), 14_000)
    report = last_report(agent)
    assert report.state is TaskState.FAILED
    assert report.reason is StatusReason.MAX_COMPLETION_TIME_REACHED


def test_frozen_time_does_not_count_toward_the_time_limit() -> None:
    agent = agent_with(replace(task_info(), max_completion_ms=10_000))
    agent.handle(ev.ProcessFrozen(KEY, FENCE, True, 0), 4_000)
    assert of_type(agent.handle(ev.DeadlinePassed(), 50_000), TerminateProcess) == []
    agent.handle(ev.ProcessFrozen(KEY, FENCE, False, 60_000), 64_000)
    assert of_type(agent.handle(ev.DeadlinePassed(), 69_999), TerminateProcess) == []
    assert of_type(agent.handle(ev.DeadlinePassed(), 70_000), TerminateProcess) != []


def test_a_task_that_exits_in_time_has_finished() -> None:
    agent = agent_with(replace(task_info(), max_completion_ms=10_000))
    agent.handle(ev.ProcessExited(KEY, FENCE, 0, None), 9_000)
    assert last_report(agent).state is TaskState.FINISHED
    assert of_type(agent.handle(ev.DeadlinePassed(), 10_000), TerminateProcess) == []


def back(agent: Agent, now_ms: int, asked: ev.StopReason | None = None) -> Agent:
    """The agent was killed and restarted, and finds the task, which was started at 990 ms."""
    state, _ = recover(records_of(agent.state), RULES, INFO)
    again = Agent(state, CountedStamps(made=100))
    again.handle(ev.LinkOpened(LINK), now_ms)
    said(again, welcome(), now_ms=now_ms)
    on_disk(again, now_ms)
    on_disk(again, now_ms)
    again.handle(ev.ProcessStarted(KEY, FENCE, 42, 99, asked), now_ms)
    return again


def test_the_run_time_includes_the_time_without_an_agent() -> None:
    agent = back(agent_with(replace(task_info(), max_completion_ms=10_000)), 8_000)
    assert of_type(agent.handle(ev.DeadlinePassed(), 10_989), TerminateProcess) == []
    assert of_type(agent.handle(ev.DeadlinePassed(), 10_990), TerminateProcess) != []


def test_a_task_that_exits_after_its_run_time_was_over_has_failed() -> None:
    agent = agent_with(replace(task_info(), max_completion_ms=10_000))
    agent = back(agent, 12_000, ev.StopReason.AGENT_STOPS)
    agent.handle(ev.ProcessExited(KEY, FENCE, None, 15), 12_100)
    assert last_report(agent).reason is StatusReason.MAX_COMPLETION_TIME_REACHED


def test_checks_continue_at_once_after_a_restart() -> None:
    agent = back(agent_with(healthy_task()), 8_000)
    assert len(tries(agent, 8_000)) == 1


def test_a_paused_task_is_not_checked() -> None:
    agent = agent_with(healthy_task())
    agent.handle(ev.ProcessPaused(KEY, FENCE, True), 0)
    assert tries(agent, 1_000) == []
    agent.handle(ev.ProcessPaused(KEY, FENCE, False), 1_200)
    assert len(tries(agent, 1_500)) == 1


@pytest.mark.parametrize(
    ("key", "purpose", "before"),
    [
        (OTHER, ProbePurpose.HEALTH, ()),
        (KEY, ProbePurpose.CHECK, ()),
        (KEY, ProbePurpose.HEALTH, (ev.ProcessExited(KEY, FENCE, 0, None),)),
        (KEY, ProbePurpose.HEALTH, (ev.StopRequested(end_tasks=True),)),
    ],
)
def test_a_result_that_no_running_task_waits_for_is_ignored(
    key: TaskKey, purpose: ProbePurpose, before: tuple[ev.AgentEvent, ...]
) -> None:
    agent = agent_with(healthy_task())
    tries(agent, 1_000)
    feed(agent, *before, now_ms=1_000)
    count = reports(agent)
    result = CheckResult(ProbeKind.HTTP, status_code=200)
    agent.handle(ProbeCompleted(key, FENCE, purpose, 1, result, is_healthy=True), 1_100)
    assert reports(agent) == count


def test_no_check_begins_while_the_agent_stops_the_task() -> None:
    agent = agent_with(healthy_task())
    agent.handle(ev.StopRequested(end_tasks=True), 999)
    assert tries(agent, 1_000) == []


LIMITED = replace(task_info(), max_completion_ms=500)


@pytest.mark.parametrize(
    ("task", "ran_ms", "state"),
    [
        (LIMITED, 499, TaskState.LOST),
        (LIMITED, 500, TaskState.FAILED),
        (task_info(), 500, TaskState.LOST),
        (healthy_task(), 500, TaskState.LOST),
    ],
)
def test_a_task_signalled_before_a_restart_fails_only_if_its_time_is_up(
    task: TaskInfo, ran_ms: int, state: TaskState
) -> None:
    agent = restart(agent_with(task))
    found = replace(started(), asked=ev.StopReason.AGENT_STOPS)
    vanished = ev.ProcessVanished(KEY, FENCE, ev.VanishReason.LAUNCHER_DIED)
    feed(agent, found, vanished, now_ms=found.start_ticks * TICK_MS + ran_ms)
    assert last_report(agent).state is state


def test_a_task_that_has_exited_in_time_succeeds_after_a_slow_cleanup() -> None:
    agent = agent_with(LIMITED)
    agent.handle(ev.ExitObserved(KEY, FENCE), 499)
    feed(agent, ev.DeadlinePassed(), ev.ProcessExited(KEY, FENCE, 0, None), now_ms=2_000)
    assert last_report(agent).state is TaskState.FINISHED


def test_a_task_that_has_exited_fails_no_health_check() -> None:
    health_check = HealthCheck(CHECK, failures_max=1, grace_ms=0)
    agent = agent_with(replace(task_info(), health_check=health_check))
    assert len(tries(agent, 1_000)) == 1
    agent.handle(ev.ExitObserved(KEY, FENCE), 1_001)
    result = CheckResult(ProbeKind.HTTP)
    failure = ProbeCompleted(KEY, FENCE, ProbePurpose.HEALTH, 1, result, is_healthy=False)
    feed(agent, failure, ev.ProcessExited(KEY, FENCE, 0, None), now_ms=1_100)
    assert last_report(agent).state is TaskState.FINISHED


def test_a_time_limit_is_not_blamed_for_an_earlier_kill() -> None:
    agent = agent_with(LIMITED)
    said(agent, ev.KillTasks((KillTask(*KEY, 60_000),)))
    feed(agent, ev.DeadlinePassed(), ev.ProcessExited(KEY, FENCE, 3, None), now_ms=2_000)
    assert last_report(agent).message == "Command exited with status 3"


def test_an_instance_that_was_never_healthy_is_told_how_to_get_more_time() -> None:
    key = TaskKey(JOBS, KEY.task_id)
    agent = welcomed_agent()
    said(agent, ev.RunTasks((RunTask(JOBS, healthy_task(), FENCE, "user"),)))
    on_disk(agent)
    agent.handle(started(key), 0)
    on_disk(agent)
    tries(agent, 4_000)
    result = CheckResult(ProbeKind.HTTP)
    agent.handle(ProbeCompleted(key, FENCE, ProbePurpose.HEALTH, 1, result, False, "why"), 4_000)
    assert "--health-grace" in agent.state.tasks[key].stream.statuses[-1].message


@pytest.mark.parametrize("fields", [{}, {"health": {"command": "true"}}])
def test_the_inventory_says_whether_a_service_is_ready(fields: dict[str, object]) -> None:
    agent = agent_running(service=True, ports=1, **fields)
    agent.handle(ev.LinkOpened(LINK), 0)
    effects = said(agent, welcome(send_inventory=True))
    [inventory] = [effect for effect in effects if isinstance(effect, Inventory)]
    [service] = inventory.services
    assert len(service.ports) == 1
    assert service.is_ready == (not fields)


def test_after_a_stall_the_launcher_is_heard_before_the_time_limit_applies():
    agent = agent_with(replace(task_info(), max_completion_ms=10_000))
    task = agent.state.tasks[KEY]
    task.metadata = replace(task.metadata, needs_lease=True)
    assert of_type(agent.handle(ev.DeadlinePassed(), 50_000), TerminateProcess) == []
    agent.handle(ev.ProcessFrozen(KEY, FENCE, False, 46_000), 50_100)
    assert of_type(agent.handle(ev.DeadlinePassed(), 55_999), TerminateProcess) == []
    assert of_type(agent.handle(ev.DeadlinePassed(), 56_000), TerminateProcess) != []

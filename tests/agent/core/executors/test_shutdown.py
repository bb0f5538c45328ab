"""The end of executors, and of their tasks."""

import pytest
from msgspec.structs import replace

from tests.harness.agent.one_agent import (
    KEY,
    LINK,
    OTHER,
    RULES,
    feed,
    last_report,
    of_type,
    on_disk,
    records_in,
    restart,
    said,
    welcomed_agent,
)
from tests.harness.agent.one_executor import (
    EXECUTOR,
    FENCE,
    agent_with_executor,
    agent_with_starting_executor,
    executor_started,
    reports,
    run_by,
    subscribes,
    task_of,
    told,
)
from trimast.agent.core import events as ev
from trimast.agent.core.dispatch import Agent
from trimast.agent.core.effects import (
    CloseExecutorStream,
    KillProcess,
    ReleaseSandbox,
    TerminateProcess,
)
from trimast.agent.core.events import ExecutorUnsubscribed
from trimast.agent.core.executor_messages import Launch, Shutdown
from trimast.agent.core.executors.shutdown import ProcessOutcome, executor_environment
from trimast.agent.core.log_effects import LogExecutorEvent
from trimast.agent.core.records import ExecutorEnded
from trimast.agent.core.tasks.task import OverDisk
from trimast.agent.core.timers import Timer, TimerKind
from trimast.model import agent_link
from trimast.model.agent_link import KillTask, ShutDownExecutor
from trimast.model.status_update import StatusReason, StatusSource
from trimast.model.task_lifecycle import TaskState
from trimast.model.units import format_mesos_duration

EXIT = ev.ProcessExited(EXECUTOR.process_key, FENCE, 3, None)


def last_of(agent: Agent) -> tuple[TaskState, StatusReason | None]:
    last = agent.state.tasks[KEY].stream.unacknowledged[-1]
    assert last.source is StatusSource.AGENT
    return last.state, last.reason


@pytest.mark.parametrize(
    ("end", "state", "reason"),
    [
        (EXIT, TaskState.FAILED, StatusReason.EXECUTOR_TERMINATED),
        (
            ev.ProcessVanished(EXECUTOR.process_key, FENCE, ev.VanishReason.LAUNCHER_DIED),
            TaskState.FAILED,
            StatusReason.EXECUTOR_TERMINATED,
        ),
        (
            ev.ProcessVanished(EXECUTOR.process_key, FENCE, ev.VanishReason.MACHINE_RESTARTED),
            TaskState.LOST,
            StatusReason.AGENT_RESTARTED,
        ),
        (
            ev.ProcessMissing(EXECUTOR.process_key, FENCE),
            TaskState.DROPPED,
            StatusReason.AGENT_RESTARTED,
        ),
        (
            ev.StartFailed(EXECUTOR.process_key, FENCE, "no"),
            TaskState.FAILED,
            StatusReason.CONTAINER_LAUNCH_FAILED,
        ),
    ],
)
def test_the_tasks_terminate_with_their_executor(
    end: ProcessOutcome, state: TaskState, reason: StatusReason
) -> None:
    agent = agent_with_executor()
    agent.handle(end, 0)
    assert last_of(agent) == (state, reason)
    assert agent.state.executors == {}


def test_the_framework_is_informed_and_the_sandbox_released_once_the_exit_is_on_disk() -> None:
    agent = agent_with_executor()
    effects = agent.handle(EXIT, 0)
    assert ExecutorEnded(EXECUTOR, FENCE) in records_in(effects)
    assert agent_link.ExecutorExited(LINK, *EXECUTOR, 3 << 8) in effects
    assert ReleaseSandbox(EXECUTOR.process_key, FENCE) not in effects
    assert ReleaseSandbox(EXECUTOR.process_key, FENCE) in on_disk(agent)


def test_a_task_that_was_being_killed_is_reported_as_killed() -> None:
    agent = agent_with_executor()
    said(agent, ev.KillTasks((KillTask(*KEY, None),)))
    agent.handle(EXIT, 0)
    assert last_of(agent) == (TaskState.KILLED, StatusReason.EXECUTOR_TERMINATED)


def test_an_executor_that_does_not_subscribe_in_time_is_killed() -> None:
    agent = agent_with_starting_executor()
    late_ms = RULES.executor_registration_ms
    assert KillProcess(EXECUTOR.process_key, FENCE) in agent.handle(ev.DeadlinePassed(), late_ms)
    agent.handle(ev.ProcessExited(EXECUTOR.process_key, FENCE, None, 9), late_ms)
    assert last_of(agent) == (TaskState.FAILED, StatusReason.EXECUTOR_REGISTRATION_TIMEOUT)
    assert "--executor-registration-ms" in agent.state.tasks[KEY].stream.unacknowledged[-1].message


def test_an_executor_may_need_minutes_to_start_on_a_busy_machine() -> None:
    agent = agent_with_starting_executor()
    assert of_type(agent.handle(ev.DeadlinePassed(), 120_000), KillProcess) == []
    assert Launch(task_of()) in told(subscribes(agent, now_ms=120_000))


def test_a_framework_can_shut_an_executor_down_with_a_grace_period() -> None:
    agent = agent_with_executor()
    assert told(said(agent, ShutDownExecutor(*EXECUTOR))) == [Shutdown()]
    grace_ms = RULES.executor_shutdown_grace_ms
    assert agent.handle(ev.DeadlinePassed(), grace_ms) == [KillProcess(EXECUTOR.process_key, FENCE)]


def test_an_executor_that_is_not_subscribed_gets_sigterm() -> None:
    agent = agent_with_executor()
    agent.handle(ExecutorUnsubscribed(EXECUTOR, 1), 0)
    effects = said(agent, ShutDownExecutor(*EXECUTOR))
    assert of_type(effects, TerminateProcess) == [
        TerminateProcess(EXECUTOR.process_key, FENCE, reports_killed=True)
    ]


def test_an_idle_executor_is_shut_down() -> None:
    agent = agent_with_executor()
    reports(agent, 50, TaskState.FINISHED)
    assert told(agent.handle(ev.DeadlinePassed(), RULES.executor_idle_ms)) == [Shutdown()]


def test_a_new_task_keeps_an_idle_executor_running() -> None:
    agent = agent_with_executor()
    reports(agent, 50, TaskState.FINISHED)
    said(agent, run_by(OTHER, fence=8))
    assert told(agent.handle(ev.DeadlinePassed(), RULES.executor_idle_ms)) == []


def test_an_executor_without_tasks_is_not_started() -> None:
    agent = welcomed_agent()
    said(agent, run_by())
    said(agent, ev.KillTasks((KillTask(*KEY, None),)))
    assert agent.state.executors == {}
    on_disk(agent)
    assert last_of(agent) == (TaskState.KILLED, StatusReason.TASK_KILLED_DURING_LAUNCH)


def test_an_agent_that_stops_its_tasks_shuts_executors_down() -> None:
    agent = agent_with_executor()
    assert Shutdown() in told(agent.handle(ev.StopRequested(end_tasks=True), 0))
    agent.handle(EXIT, 0)
    assert last_of(agent) == (TaskState.LOST, StatusReason.AGENT_RESTARTED)


def test_executors_outlive_an_agent_that_stops() -> None:
    agent = agent_with_executor()
    assert told(agent.handle(ev.StopRequested(), 0)) == []


def test_it_has_the_variables_that_executors_of_mesos_need() -> None:
    agent = agent_with_executor()
    assert dict(executor_environment(agent.state, agent.state.executors[EXECUTOR])) == {
        "MESOS_AGENT_ENDPOINT": "127.0.0.1:5051",
        "MESOS_SLAVE_PID": "slave(1)@127.0.0.1:5051",
        "MESOS_FRAMEWORK_ID": "f",
        "MESOS_EXECUTOR_ID": "x",
        "MESOS_CHECKPOINT": "1",
        "MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD": "5secs",
        "MESOS_EXECUTOR_AUTHENTICATION_TOKEN": "token",
        "MESOS_HTTP_COMMAND_EXECUTOR": "0",
        "LIBPROCESS_IP": "127.0.0.1",
        "LIBPROCESS_PORT": "0",
        "MESOS_RECOVERY_TIMEOUT": "15mins",
        "MESOS_SUBSCRIPTION_BACKOFF_MAX": "2secs",
    }


@pytest.mark.parametrize(
    ("milliseconds", "text"),
    [
        (0, "0ms"),
        (1, "1ms"),
        (1500, "1500ms"),
        (5000, "5secs"),
        (120_000, "2mins"),
        (3_600_000, "1hrs"),
        (172_800_000, "2days"),
    ],
)
def test_durations_have_the_format_of_mesos(milliseconds: int, text: str) -> None:
    assert format_mesos_duration(milliseconds) == text


def test_a_second_shutdown_changes_nothing() -> None:
    agent = agent_with_executor()
    assert told(said(agent, ShutDownExecutor(*EXECUTOR))) == [Shutdown()]
    assert told(said(agent, ShutDownExecutor(*EXECUTOR))) == []


@pytest.mark.parametrize(
    ("asked", "state"),
    [(ev.StopReason.BY_ORDER, TaskState.FAILED), (ev.StopReason.AGENT_STOPS, TaskState.LOST)],
)
def test_the_reason_for_a_shutdown_survives_a_restart(
    asked: ev.StopReason, state: TaskState
) -> None:
    agent = restart(agent_with_executor())
    feed(agent, replace(executor_started(), asked=asked), EXIT)
    assert last_report(agent).state is state


def test_the_tasks_of_an_executor_that_is_missing_after_a_reboot_may_have_run() -> None:
    agent = restart(agent_with_executor())
    agent.state.info = replace(agent.state.info, boot_id="boot-2")
    feed(agent, ev.ProcessMissing(EXECUTOR.process_key, FENCE))
    assert last_of(agent) == (TaskState.LOST, StatusReason.AGENT_RESTARTED)


def test_an_executor_without_checkpoints_is_shut_down_with_the_agent() -> None:
    agent = welcomed_agent()
    [run] = run_by().tasks
    said(agent, ev.RunTasks((replace(run, ends_with_agent=True, framework=None),)))
    on_disk(agent)
    feed(agent, executor_started())
    subscribes(agent)
    assert told(feed(agent, ev.StopRequested())) == [Shutdown()]
    agent = restart(agent)
    assert of_type(
        feed(agent, replace(executor_started(), asked=ev.StopReason.AGENT_STOPS)), KillProcess
    )
    feed(agent, EXIT)
    assert last_report(agent).state is TaskState.LOST


def test_late_messages_about_an_executor_that_has_exited_are_dropped() -> None:
    agent = agent_with_executor()
    feed(agent, EXIT)
    assert feed(agent, ExecutorUnsubscribed(EXECUTOR, 1)) == []
    assert said(agent, agent_link.ExecutorMessage(*EXECUTOR, b"late")) == []
    assert feed(agent, ev.VolumesLinked(OTHER, FENCE)) == []


def test_an_exit_is_logged_and_leaves_no_stream_or_timer() -> None:
    agent = agent_with_executor()
    said(agent, ShutDownExecutor(*EXECUTOR))
    effects = feed(agent, EXIT)
    assert CloseExecutorStream(EXECUTOR, 1) in effects
    assert of_type(effects, LogExecutorEvent)
    assert not agent.state.timers.is_set(Timer(TimerKind.EXECUTOR_KILL, EXECUTOR))
    assert last_report(agent).executor_id == EXECUTOR.executor_id


def test_an_executor_that_subscribes_too_late_gets_no_task() -> None:
    agent = agent_with_starting_executor()
    feed(agent, ev.DeadlinePassed(), now_ms=RULES.executor_registration_ms)
    assert told(subscribes(agent, now_ms=RULES.executor_registration_ms))[1:] == [Shutdown()]


def test_other_events_do_not_prolong_the_life_of_an_idle_executor() -> None:
    agent = agent_with_executor()
    reports(agent, 1, TaskState.FINISHED)
    on_disk(agent, RULES.executor_idle_ms - 1)
    assert Shutdown() in told(feed(agent, ev.DeadlinePassed(), now_ms=RULES.executor_idle_ms))


def test_an_executor_is_killed_once_if_its_user_exceeds_their_share_of_the_disk() -> None:
    agent = agent_with_executor()
    exceeded = ev.DiskExceeded(EXECUTOR.process_key, FENCE, OverDisk(0, 0, "over the share"))
    assert feed(agent, replace(exceeded, fence=FENCE + 1)) == []
    assert feed(agent, exceeded) == [KillProcess(EXECUTOR.process_key, FENCE)]
    assert feed(agent, exceeded) == []
    feed(agent, EXIT)
    assert last_of(agent) == (TaskState.FAILED, StatusReason.CONTAINER_LIMITATION_DISK)

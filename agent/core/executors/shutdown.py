"""Shuts executors down, reports their tasks when they exit, and builds their environment."""

from signal import strsignal
from typing import Final

from trimast.agent.core import events as ev
from trimast.agent.core.effects import (
    AgentEffect,
    CloseExecutorStream,
    KillProcess,
    SendToExecutor,
    TerminateProcess,
)
from trimast.agent.core.executor_messages import Shutdown
from trimast.agent.core.executors.executor import Executor
from trimast.agent.core.log_effects import LogExecutorEvent
from trimast.agent.core.records import ExecutorEnded
from trimast.agent.core.state import AgentState, ExecutorEndWritten, Stamps
from trimast.agent.core.tasks.exceeded_limits import memory_limitation, memory_message
from trimast.agent.core.tasks.reports import finish_task, write_everything
from trimast.agent.core.tasks.task import Kill, Phase, Task
from trimast.agent.core.timers import Timer, TimerKind
from trimast.agent.core.write_ahead import write
from trimast.model import agent_link
from trimast.model.addresses import host_in
from trimast.model.resources import Resources
from trimast.model.status_update import StatusReason
from trimast.model.task_lifecycle import TaskState
from trimast.model.units import format_mesos_duration

_TIMEOUT_DETAILS: Final = {
    StatusReason.EXECUTOR_REGISTRATION_TIMEOUT: "within --executor-registration-ms",
    StatusReason.EXECUTOR_REREGISTRATION_TIMEOUT: (
        "again within --executor-reregistration-ms after a restart of the agent"
    ),
}

ProcessOutcome = ev.ProcessExited | ev.ProcessVanished | ev.ProcessMissing | ev.StartFailed


def shut_down(
    state: AgentState, executor: Executor, now_ms: int, *, reports_killed: bool
) -> list[AgentEffect]:
    """Shut an executor down. If this is called twice, the first deadline applies.

    Args:
        reports_killed: True if its framework asked or it is idle, False if the agent is stopping.
    """
    if executor.ending is not None or executor.phase is Phase.ACCEPTED:
        return []
    executor.ending = Kill(now_ms + shutdown_grace_ms(state, executor), reports_killed)
    if executor.phase in {Phase.STARTING, Phase.RECOVERING}:
        return []  # `terminate` is called once its process runs.
    return terminate(state, executor, now_ms)


def terminate(state: AgentState, executor: Executor, now_ms: int) -> list[AgentEffect]:
    """Ask an executor to exit, over its stream or else with a signal, and schedule SIGKILL."""
    assert executor.ending is not None
    effects: list[AgentEffect] = [LogExecutorEvent(executor.key, executor.fence, "asked_to_end")]
    if executor.stream_id is not None:
        effects.append(SendToExecutor(executor.key, executor.stream_id, Shutdown()))
    else:
        reports_killed = executor.ending.reports_killed
        effects.append(TerminateProcess(executor.key.process_key, executor.fence, reports_killed))
    return effects + force_when_due(state, executor, now_ms)


def force_when_due(state: AgentState, executor: Executor, now_ms: int) -> list[AgentEffect]:
    """Send SIGKILL if the grace period is over, and otherwise set the timer for it."""
    assert executor.ending is not None
    if executor.ending.due_ms <= now_ms:
        return [KillProcess(executor.key.process_key, executor.fence)]
    state.timers.set(Timer(TimerKind.EXECUTOR_KILL, executor.key), executor.ending.due_ms)
    return []


def on_executor_kill_due(executor: Executor) -> list[AgentEffect]:
    return [KillProcess(executor.key.process_key, executor.fence)]


def on_subscription_timeout(executor: Executor, now_ms: int) -> list[AgentEffect]:
    """Kill an executor that did not subscribe in time."""
    if executor.is_recovered:
        executor.failure_reason = StatusReason.EXECUTOR_REREGISTRATION_TIMEOUT
    else:
        executor.failure_reason = StatusReason.EXECUTOR_REGISTRATION_TIMEOUT
    executor.ending = executor.ending or Kill(now_ms, reports_killed=True)
    return [
        LogExecutorEvent(executor.key, executor.fence, "asked_to_end", executor.failure_reason),
        KillProcess(executor.key.process_key, executor.fence),
    ]


def watch_idle_executors(state: AgentState, now_ms: int) -> list[AgentEffect]:
    """Start the timers that shut idle executors down. This is called after every event."""
    effects: list[AgentEffect] = []
    for executor in list(state.executors.values()):
        if executor.tasks or executor.ending is not None:
            continue
        timer = Timer(TimerKind.EXECUTOR_IDLE, executor.key)
        if executor.phase is Phase.ACCEPTED:
            effects += _forget(state, executor)  # Its only task was killed before it was started.
        elif executor.phase is Phase.RUNNING and not state.timers.is_set(timer):
            # The masters offer its resources again, and GPUs cannot be shared meanwhile.
            idle_ms = 0 if executor.metadata.gpus else state.rules.executor_idle_ms
            state.timers.set(timer, now_ms + idle_ms)
    return effects


def on_executor_ended(
    state: AgentState, executor: Executor, event: ProcessOutcome, stamps: Stamps
) -> list[AgentEffect]:
    """Handle the exit of an executor's process, which terminates all of its tasks."""
    message = _describe_exit(event)
    if executor.failure_reason is StatusReason.CONTAINER_LIMITATION_DISK:
        message = "Executor terminated: it was filling the agent's disk"
    elif executor.failure_reason is not None:
        message = (
            f"Executor terminated: it did not subscribe {_TIMEOUT_DETAILS[executor.failure_reason]}"
        )
    effects: list[AgentEffect] = []
    for key in list(executor.tasks):
        task = state.tasks[key]
        task_state, reason = _terminal_state(
            executor, task, event, is_inherited=state.is_inherited(executor.metadata)
        )
        effects += finish_task(
            state,
            stamps,
            task,
            task_state,
            reason=reason,
            message=message,
            limitation=_limitation(event, reason),
        )
    effects.append(LogExecutorEvent(executor.key, executor.fence, "ended", message))
    if state.link is not None and state.is_registered:
        effects.append(agent_link.ExecutorExited(state.link.link_id, *executor.key, _status(event)))
    return effects + _forget(state, executor)


def _forget(state: AgentState, executor: Executor) -> list[AgentEffect]:
    key = executor.key
    fence = executor.fence
    del state.executors[key]
    state.completed.add_executor(executor)
    kinds = (
        TimerKind.EXECUTOR_SUBSCRIPTION,
        TimerKind.EXECUTOR_KILL,
        TimerKind.EXECUTOR_IDLE,
        TimerKind.EXECUTOR_SHRINK,
    )
    for kind in kinds:
        state.timers.cancel(Timer(kind, key))
    effects: list[AgentEffect] = []
    if executor.stream_id is not None:
        effects.append(CloseExecutorStream(key, executor.stream_id))
    if state.held_reports:
        # Write the tasks' terminal reports first, because a restart could not reconstruct them.
        effects += write_everything(state)
    effects.append(
        write(state, [ExecutorEnded(key, fence)], [ExecutorEndWritten(key.process_key, fence)])
    )
    return effects


def _terminal_state(
    executor: Executor, task: Task, event: ProcessOutcome, *, is_inherited: bool
) -> tuple[TaskState, StatusReason | None]:
    if task.kill is not None and task.kill.reports_killed:
        return TaskState.KILLED, StatusReason.EXECUTOR_TERMINATED
    if executor.failure_reason is not None:
        return TaskState.FAILED, executor.failure_reason
    if isinstance(event, ev.StartFailed):
        return TaskState.FAILED, StatusReason.CONTAINER_LAUNCH_FAILED
    if isinstance(event, ev.ProcessMissing) and not is_inherited:
        return TaskState.DROPPED, StatusReason.AGENT_RESTARTED
    is_stop = executor.ending is not None and not executor.ending.reports_killed
    is_restart = isinstance(event, ev.ProcessVanished) and (
        is_inherited or event.reason is ev.VanishReason.MACHINE_RESTARTED
    )
    if is_stop or is_restart or isinstance(event, ev.ProcessMissing):
        return TaskState.LOST, StatusReason.AGENT_RESTARTED
    if isinstance(event, ev.ProcessExited) and event.memory is not None:
        return TaskState.FAILED, StatusReason.CONTAINER_LIMITATION_MEMORY
    return TaskState.FAILED, StatusReason.EXECUTOR_TERMINATED


def _limitation(event: ProcessOutcome, reason: StatusReason | None) -> Resources | None:
    if reason is not StatusReason.CONTAINER_LIMITATION_MEMORY:
        return None
    assert isinstance(event, ev.ProcessExited)
    if event.memory is None:
        return None
    return memory_limitation(event.memory)


def _describe_exit(event: ProcessOutcome) -> str:
    match event:
        case ev.StartFailed():
            return event.reason
        case ev.ProcessMissing():
            return "Executor terminated: the agent was restarted before it had started the executor"
        case ev.ProcessVanished():
            return "Executor terminated; its exit status is unknown"
        case ev.ProcessExited() if event.memory is not None:
            return f"Executor terminated: {memory_message(event.memory)}"
        case ev.ProcessExited():
            if event.signal is None:
                return f"Executor terminated: exited with status {event.exit_code}"
            return f"Executor terminated by signal {strsignal(event.signal)}"


def _status(event: ProcessOutcome) -> int:
    """Return the exit status in the encoding of wait(2), or -1 if it is unknown."""
    if not isinstance(event, ev.ProcessExited):
        return -1
    if event.signal is not None:
        return event.signal
    return (event.exit_code or 0) << 8


RECOVERY_TIMEOUT = "15mins"
"""How long an executor should try to reconnect to its agent."""
SUBSCRIPTION_BACKOFF_MAX = "2secs"


def executor_environment(state: AgentState, executor: Executor) -> tuple[tuple[str, str], ...]:
    """Return the variables that an executor gets in addition to those of every task."""
    metadata = executor.metadata
    checkpoint = "1" if metadata.framework.checkpoint else "0"
    variables = [
        ("MESOS_AGENT_ENDPOINT", state.endpoint),
        ("MESOS_SLAVE_PID", f"slave(1)@{state.endpoint}"),
        ("MESOS_FRAMEWORK_ID", executor.key.framework_id),
        ("MESOS_EXECUTOR_ID", executor.executor_id),
        ("MESOS_CHECKPOINT", checkpoint),
        (
            "MESOS_EXECUTOR_SHUTDOWN_GRACE_PERIOD",
            format_mesos_duration(shutdown_grace_ms(state, executor)),
        ),
        ("MESOS_EXECUTOR_AUTHENTICATION_TOKEN", metadata.token),
        ("MESOS_HTTP_COMMAND_EXECUTOR", "0"),
        ("LIBPROCESS_IP", host_in(state.endpoint)),
        ("LIBPROCESS_PORT", "0"),
    ]
    if metadata.framework.checkpoint:
        variables += [
            ("MESOS_RECOVERY_TIMEOUT", RECOVERY_TIMEOUT),
            ("MESOS_SUBSCRIPTION_BACKOFF_MAX", SUBSCRIPTION_BACKOFF_MAX),
        ]
    return tuple(variables)


def shutdown_grace_ms(state: AgentState, executor: Executor) -> int:
    requested_ms = executor.metadata.info.shutdown_grace_ms
    if requested_ms is None:
        return state.rules.executor_shutdown_grace_ms
    return requested_ms

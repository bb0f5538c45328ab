"""Handles the calls of executors: subscriptions, status updates and framework messages."""

from msgspec.structs import replace

from trimast.agent.core.effects import AgentEffect, CloseExecutorStream, SendToExecutor
from trimast.agent.core.events import (
    ExecutorMessageReceived,
    ExecutorReported,
    ExecutorSubscribed,
    ExecutorUnsubscribed,
)
from trimast.agent.core.executor_messages import (
    Acknowledged,
    EndTask,
    ExecutorStatus,
    FrameworkMessage,
    Shutdown,
    Subscribed,
)
from trimast.agent.core.executors.executor import Executor
from trimast.agent.core.executors.launch import deliver_waiting
from trimast.agent.core.executors.shutdown import shut_down
from trimast.agent.core.gpus import gpu_labels
from trimast.agent.core.log_effects import LogExecutorEvent
from trimast.agent.core.records import StatusReported
from trimast.agent.core.state import AgentState, Stamps
from trimast.agent.core.tasks.reports import (
    finish_task,
    report_terminal,
    status_of_executor,
    write_report,
)
from trimast.agent.core.tasks.task import Phase, Task
from trimast.agent.core.timers import Timer, TimerKind
from trimast.model.agent_link import ExecutorMessage, MessageFromExecutor, ShutDownExecutor
from trimast.model.ids import TaskId, TaskKey
from trimast.model.status_update import GPUS_LABEL, StatusReason, StatusSource, StatusUpdate
from trimast.model.task_lifecycle import TaskState


def on_executor_subscribed(
    state: AgentState, event: ExecutorSubscribed, stamps: Stamps, now_ms: int
) -> list[AgentEffect]:
    executor = state.executors.get(event.key)
    if executor is None:
        return [CloseExecutorStream(event.key, event.stream_id)]  # The executor has exited.
    effects: list[AgentEffect] = []
    if executor.stream_id is not None:
        effects.append(CloseExecutorStream(executor.key, executor.stream_id))
    executor.stream_id = event.stream_id
    state.timers.cancel(Timer(TimerKind.EXECUTOR_SUBSCRIPTION, executor.key))
    hello = Subscribed(executor.key.framework_id, executor.metadata, executor.fence)
    effects += [
        LogExecutorEvent(executor.key, executor.fence, "subscribed"),
        SendToExecutor(executor.key, event.stream_id, hello),
    ]
    _forget_acknowledged(state, executor, event)
    for status in event.statuses:
        effects += accept_status(state, executor, status)
    effects += _reconcile_recovered_tasks(state, executor, event, stamps)
    is_new = not (executor.was_subscribed or executor.is_recovered)
    executor.was_subscribed = True
    executor.is_recovered = False
    if executor.ending is not None:
        return [*effects, SendToExecutor(executor.key, event.stream_id, Shutdown())]
    if not executor.tasks and is_new:
        # All its tasks were killed before it had subscribed.
        return effects + shut_down(state, executor, now_ms, reports_killed=True)
    return effects + deliver_waiting(state, executor) + _repeat_kills(state, executor)


def on_executor_unsubscribed(state: AgentState, event: ExecutorUnsubscribed) -> list[AgentEffect]:
    """Handle a closed stream. The executor may resubscribe; its exit is a separate event."""
    executor = state.executors.get(event.key)
    if executor is None or executor.stream_id != event.stream_id:
        return []
    executor.stream_id = None
    return [LogExecutorEvent(executor.key, executor.fence, "left")]


def _forget_acknowledged(state: AgentState, executor: Executor, event: ExecutorSubscribed) -> None:
    """Forget the acknowledged statuses that the executor did not resend when it subscribed."""
    repeated = {status.uuid for status in event.statuses}
    for key in executor.tasks:
        task = state.tasks[key]
        task.acknowledged = {uuid: None for uuid in task.acknowledged if uuid in repeated}


def _reconcile_recovered_tasks(
    state: AgentState, executor: Executor, event: ExecutorSubscribed, stamps: Stamps
) -> list[AgentEffect]:
    """After a restart of the agent, drop tasks that the executor has never received."""
    effects: list[AgentEffect] = []
    for key in list(executor.tasks):
        task = state.tasks[key]
        if task.phase is not Phase.RECOVERING:
            continue
        task.phase = Phase.RUNNING
        if task.stream.newest or key.task_id in event.tasks:
            continue  # The executor has reported on the task or lists it, so it has received it.
        was_killed = task.kill is not None and task.kill.reports_killed
        task_state = TaskState.KILLED if was_killed else TaskState.DROPPED
        effects += finish_task(
            state,
            stamps,
            task,
            task_state,
            reason=StatusReason.AGENT_RESTARTED,
            message="The agent was restarted before it had sent the task to the executor",
        )
    return effects


def _repeat_kills(state: AgentState, executor: Executor) -> list[AgentEffect]:
    """Resend the kills that the executor may have missed while it was not subscribed."""
    assert executor.stream_id is not None
    return [
        SendToExecutor(executor.key, executor.stream_id, EndTask(key.task_id, None))
        for key in executor.tasks
        if state.tasks[key].kill is not None
    ]


# Status updates. An executor resends a status until the agent acknowledges it, which happens once
# the masters have committed it. From then on, its delivery does not depend on this machine.


def on_executor_reported(state: AgentState, event: ExecutorReported) -> list[AgentEffect]:
    executor = state.executors.get(event.key)
    if executor is None:
        return []
    return accept_status(state, executor, event.status)


def accept_status(
    state: AgentState, executor: Executor, status: ExecutorStatus
) -> list[AgentEffect]:
    """Turn an executor's status into a report, unless it is a duplicate or comes too late."""
    if status.uuid in state.by_uuid:
        return []  # The status is in flight, and is acknowledged once the masters have it.
    task = state.tasks.get(TaskKey(executor.key.framework_id, status.task_id))
    if task is None or task.metadata.executor_id != executor.executor_id or not task.is_live:
        # The agent has forgotten or terminated the task, so this status no longer matters.
        return acknowledge(executor, status.task_id, status.uuid)
    if status.uuid in task.acknowledged:
        return acknowledge(executor, status.task_id, status.uuid)
    report = _report(state, executor, task, status)
    if status.state.is_terminal:
        return report_terminal(state, task, report)
    return write_report(state, task, report)


def acknowledge(executor: Executor, task_id: TaskId, uuid: bytes) -> list[AgentEffect]:
    """Acknowledge a status. An executor that is not subscribed resends the status later."""
    if executor.stream_id is None:
        return []
    return [SendToExecutor(executor.key, executor.stream_id, Acknowledged(task_id, uuid))]


def _report(
    state: AgentState, executor: Executor, task: Task, status: ExecutorStatus
) -> StatusReported:
    assert state.agent_id is not None
    labels = tuple(label for label in status.labels if label[0] != GPUS_LABEL)  # Set by the agent.
    container = status_of_executor(state, executor)
    update = StatusUpdate(
        framework_id=task.key.framework_id,
        task_id=task.key.task_id,
        agent_id=state.agent_id,
        state=status.state,
        source=StatusSource.EXECUTOR,
        timestamp_ms=status.timestamp_ms,
        uuid=status.uuid,
        sequence=task.stream.newest + 1,
        fence=task.fence,
        reason=status.reason,
        message=status.message,
        executor_id=task.metadata.executor_id,
        healthy=status.healthy,
        check=status.check,
        data=status.data,
        labels=labels + gpu_labels(task.metadata.gpus),
        limitation=status.limitation,
        container=replace(container, ip_address=status.ip_address or container.ip_address),
    )
    task.stream.add(update)
    task.state = update.state
    state.by_uuid[update.uuid] = task.key
    return StatusReported(update)


def on_forward_to_executor(state: AgentState, order: ExecutorMessage) -> list[AgentEffect]:
    executor = state.executors.get(order.key)
    if executor is None or executor.stream_id is None:
        return []  # As in Mesos, such messages may be lost.
    return [SendToExecutor(executor.key, executor.stream_id, FrameworkMessage(order.data))]


def on_shut_down_executor(
    state: AgentState, order: ShutDownExecutor, now_ms: int
) -> list[AgentEffect]:
    executor = state.executors.get(order.key)
    if executor is None:
        return []
    return shut_down(state, executor, now_ms, reports_killed=True)


def on_executor_message(state: AgentState, event: ExecutorMessageReceived) -> list[AgentEffect]:
    if state.link is None or not state.is_registered:
        return []
    return [MessageFromExecutor(state.link.link_id, *event.key, event.data)]

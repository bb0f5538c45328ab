"""Turns the statuses that executors report into reports of the agent, and acknowledges them.

An executor repeats a status until it is acknowledged. That happens once the masters have committed
the status: from then on, its delivery does not depend on this machine.
"""

from msgspec.structs import replace

from agent.checkpoints.records import StatusReported
from agent.effects import AgentEffect, SendToExecutor
from agent.events import ExecutorReported
from agent.executor_messages import Acknowledged, ExecutorStatus
from agent.held.executor import Executor
from agent.held.task import Task
from agent.isolation.gpus import gpu_labels
from agent.reports.batching import write_report
from agent.reports.container_status import status_of_executor
from agent.reports.reporting import report_end
from agent.state import AgentState
from trimast.model.ids import TaskId, TaskKey
from trimast.model.status_update import GPUS_LABEL, StatusSource, StatusUpdate


def on_executor_reported(state: AgentState, event: ExecutorReported) -> list[AgentEffect]:
    executor = state.executors.get(event.key)
    return [] if executor is None else accept_status(state, executor, event.status)


def accept_status(
    state: AgentState, executor: Executor, status: ExecutorStatus
) -> list[AgentEffect]:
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
        return report_end(state, task, report)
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
        sequence=task.stream.made + 1,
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

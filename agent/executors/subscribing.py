"""Handles executors that subscribe: for the first time, or again after a broken connection."""

from agent.effects import AgentEffect, CloseExecutorStream, SendToExecutor
from agent.events import ExecutorSubscribed, ExecutorUnsubscribed
from agent.executor_messages import EndTask, Shutdown, Subscribed
from agent.executors.ending import shut_down
from agent.executors.launching import deliver_waiting
from agent.executors.reporting import accept_status
from agent.held.executor import Executor
from agent.held.task import Phase
from agent.log_notes import LogExecutorEvent
from agent.reports.reporting import end_by_agent
from agent.state import AgentState, Stamps
from agent.timers import Timer, TimerKind
from trimast.model.status_update import StatusReason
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
    state.timers.cancel(Timer(TimerKind.EXECUTOR_SILENT, executor.key))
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
    executor.was_subscribed, executor.is_recovered = True, False
    if executor.ending is not None:
        return [*effects, SendToExecutor(executor.key, event.stream_id, Shutdown())]
    if not executor.tasks and is_new:
        # All its tasks were killed before it had subscribed.
        return effects + shut_down(state, executor, now_ms, by_order=True)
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
        if task.stream.made or key.task_id in event.tasks:
            continue
        was_killed = task.kill is not None and task.kill.by_order
        effects += end_by_agent(
            state,
            stamps,
            task,
            TaskState.KILLED if was_killed else TaskState.DROPPED,
            StatusReason.AGENT_RESTARTED,
            "The agent was restarted before it had sent the task to the executor",
        )
    return effects


def _repeat_kills(state: AgentState, executor: Executor) -> list[AgentEffect]:
    assert executor.stream_id is not None
    return [
        SendToExecutor(executor.key, executor.stream_id, EndTask(key.task_id, None))
        for key in executor.tasks
        if state.tasks[key].kill is not None
    ]

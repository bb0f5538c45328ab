"""Responds to RECONCILE calls from the registry."""

from functools import partial

from msgspec.structs import replace

from master.leader.effects import ConfirmStates, LeaderEffect, SendUpdate
from master.leader.events import ReconciliationRequested, StateCheckRequested
from master.leader.long_answers import respond_in_batches
from master.leader.master_updates import master_update, state_known_to
from master.leader.state import LeaderState
from master.presence.frameworks import FrameworkStream
from master.registry.records import AgentState, TaskRecord
from trimast.model.ids import AgentId, ExecutorId, TaskId, TaskKey
from trimast.model.status_update import StatusReason
from trimast.model.task_lifecycle import TaskState

_LATEST = "Reconciliation: Latest task state"


def on_reconciliation_requested(
    state: LeaderState, event: ReconciliationRequested, now_ms: int
) -> list[LeaderEffect]:
    stream = state.frameworks.subscribed(event.stream_id)
    if stream is None:
        return []
    if event.tasks:
        return respond_in_batches(stream, event.tasks, partial(_explicit, state, stream), now_ms)
    task_ids = state.registry.task_ids_of(stream.framework_id)
    return respond_in_batches(stream, task_ids, partial(_if_alive, state, stream), now_ms)


def on_state_check_requested(
    state: LeaderState, event: StateCheckRequested, now_ms: int
) -> list[LeaderEffect]:
    """Send updates for tasks that are in another state, then confirm the check."""
    stream = state.frameworks.subscribed(event.stream_id)
    if stream is None:
        return []

    def respond(task_id: TaskId | None, now_ms: int) -> list[LeaderEffect]:
        if task_id is None:
            return [ConfirmStates(stream.stream_id, event.number)]
        task = state.registry.tasks.get(TaskKey(stream.framework_id, task_id))
        if task is None:
            return _explicit(state, stream, (task_id, None), now_ms)
        known = state_known_to(state, stream.framework_id, state.registry.state_of(task))
        return [] if known is event.state else [_latest(state, stream, task, now_ms)]

    return respond_in_batches(stream, (*event.task_ids, None), respond, now_ms)


def _if_alive(
    state: LeaderState, stream: FrameworkStream, task_id: TaskId, now_ms: int
) -> list[LeaderEffect]:
    task = state.registry.tasks.get(TaskKey(stream.framework_id, task_id))
    is_alive = task is not None and not task.state.is_terminal
    return [_latest(state, stream, task, now_ms)] if task is not None and is_alive else []


def _explicit(
    state: LeaderState,
    stream: FrameworkStream,
    asked: tuple[TaskId, AgentId | None],
    now_ms: int,
) -> list[LeaderEffect]:
    task_id, agent_id = asked
    key = TaskKey(stream.framework_id, task_id)
    task = state.registry.tasks.get(key)
    if task is not None:
        return [_latest(state, stream, task, now_ms)]
    if key in state.launching or key in state.accepted:
        return []  # The launch is undecided, so send nothing. The framework will ask again.
    task_state, message = _state_of_unknown(state, agent_id)
    update = master_update(
        state,
        now_ms,
        stream.framework_id,
        task_id,
        agent_id,
        task_state,
        StatusReason.RECONCILIATION,
        message,
    )
    return [SendUpdate(stream.stream_id, update)]


def _latest(
    state: LeaderState, stream: FrameworkStream, task: TaskRecord, now_ms: int
) -> SendUpdate:
    update = master_update(
        state,
        now_ms,
        task.framework_id,
        task.info.task_id,
        task.agent_id,
        state.registry.state_of(task),
        StatusReason.RECONCILIATION,
        _LATEST,
    )
    if task.latest is not None:
        update = replace(
            update,
            executor_id=task.latest.executor_id or ExecutorId(task.info.task_id),
            healthy=task.latest.healthy,
            container=task.latest.container,
        )
    return SendUpdate(stream.stream_id, update)


def _state_of_unknown(state: LeaderState, agent_id: AgentId | None) -> tuple[TaskState, str]:
    """Return the state of a task that is not in the registry.

    No agent has to be asked, since every launch is in the registry. Source: explicit reconciliation
    in Mesos.
    """
    agent = state.registry.agents.get(agent_id) if agent_id is not None else None
    if agent is None:
        return TaskState.UNKNOWN, "Reconciliation: Task is unknown"
    if agent.state is AgentState.UNREACHABLE:
        return TaskState.UNREACHABLE, "Reconciliation: Task is unreachable"
    return TaskState.GONE, "Reconciliation: Task is unknown to the agent"

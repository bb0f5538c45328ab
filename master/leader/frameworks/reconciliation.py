"""Answers reconciliation requests from the registry, and handles requests to kill tasks."""

from functools import partial
from typing import NamedTuple

from msgspec.structs import replace

from trimast.master.leader.context import LeaderContext
from trimast.master.leader.effects import (
    ConfirmStates,
    LeaderEffect,
    SendOperationUpdate,
    SendOrder,
    SendUpdate,
    propose,
)
from trimast.master.leader.events import (
    KillRequested,
    OperationStatesRequested,
    ReconciliationRequested,
    StateCheckRequested,
)
from trimast.master.leader.frameworks.operation_feedback import finished_update
from trimast.master.leader.frameworks.paced_responses import respond_in_batches
from trimast.master.leader.frameworks.state import Frameworks
from trimast.master.leader.frameworks.status_updates import master_update, state_known_to
from trimast.master.leader.grace_periods import order_kill
from trimast.master.leader.presence import FrameworkStream
from trimast.master.leader.requests import NOT_SUBSCRIBED, respond_to_request
from trimast.master.registry.frameworks.tasks import RequestKill
from trimast.master.registry.outcome import Outcome
from trimast.master.registry.records import OperationRecord, TaskRecord
from trimast.master.registry.state import RegistryState
from trimast.model.ids import AgentId, ExecutorId, FrameworkId, OperationId, TaskId, TaskKey
from trimast.model.operation import OperationState, OperationUpdate
from trimast.model.refusal import Refused
from trimast.model.status_update import StatusReason
from trimast.model.task_lifecycle import TaskState

_LATEST = "Reconciliation: Latest task state"


def on_reconciliation_requested(
    state: Frameworks, event: ReconciliationRequested, now_ms: int
) -> list[LeaderEffect]:
    stream = state.subscribed(event.stream_id)
    if stream is None:
        return []
    if event.tasks:
        return respond_in_batches(stream, event.tasks, partial(_explicit, state, stream), now_ms)
    task_ids = state.registry.task_ids_of(stream.framework_id)
    return respond_in_batches(stream, task_ids, partial(_if_alive, state, stream), now_ms)


def on_state_check_requested(
    state: Frameworks, event: StateCheckRequested, now_ms: int
) -> list[LeaderEffect]:
    """Send updates for tasks that are in another state, then confirm the check."""
    stream = state.subscribed(event.stream_id)
    if stream is None:
        return []

    def respond(task_id: TaskId | None, now_ms: int) -> list[LeaderEffect]:
        if task_id is None:
            return [ConfirmStates(stream.stream_id, event.number)]
        task = state.registry.tasks.get(TaskKey(stream.framework_id, task_id))
        if task is None:
            return _explicit(state, stream, (task_id, None), now_ms)
        known = state_known_to(state.registry, stream.framework_id, state.registry.state_of(task))
        if known is event.state:
            return []
        return [_latest(state, stream, task, now_ms)]

    # None marks the end, so that the confirmation follows the last update.
    return respond_in_batches(stream, (*event.task_ids, None), respond, now_ms)


def _if_alive(
    state: LeaderContext, stream: FrameworkStream, task_id: TaskId, now_ms: int
) -> list[LeaderEffect]:
    task = state.registry.tasks.get(TaskKey(stream.framework_id, task_id))
    if task is None or task.state.is_terminal:
        return []
    return [_latest(state, stream, task, now_ms)]


def _explicit(
    state: Frameworks,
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
    if may_run_unknown(state, key, agent_id):
        return []  # The framework would launch it a second time.
    task_state, message = _state_of_unknown(state.registry, agent_id)
    update = master_update(
        state,
        now_ms,
        framework_id=stream.framework_id,
        task_id=task_id,
        agent_id=agent_id,
        task_state=task_state,
        reason=StatusReason.RECONCILIATION,
        message=message,
    )
    return [SendUpdate(stream.stream_id, update)]


def _latest(
    state: LeaderContext, stream: FrameworkStream, task: TaskRecord, now_ms: int
) -> SendUpdate:
    update = master_update(
        state,
        now_ms,
        framework_id=task.framework_id,
        task_id=task.info.task_id,
        agent_id=task.agent_id,
        task_state=state.registry.state_of(task),
        reason=StatusReason.RECONCILIATION,
        message=_LATEST,
    )
    if task.latest is not None:
        update = replace(
            update,
            executor_id=task.latest.executor_id or ExecutorId(task.info.task_id),
            healthy=task.latest.healthy,
            container=task.latest.container,
        )
    return SendUpdate(stream.stream_id, update)


class _UnknownTask(NamedTuple):
    """What a framework is told about a task that is not in the registry."""

    state: TaskState
    message: str


def _state_of_unknown(registry: RegistryState, agent_id: AgentId | None) -> _UnknownTask:
    """Return the state of a task that is not in the registry.

    No agent has to be asked, since every launch is in the registry. Source: explicit reconciliation
    in Mesos.
    """
    agent = registry.agents.get(agent_id) if agent_id is not None else None
    if agent is None:
        return _UnknownTask(TaskState.UNKNOWN, "Reconciliation: Task is unknown")
    if not agent.is_reachable:
        return _UnknownTask(TaskState.UNREACHABLE, "Reconciliation: Task is unreachable")
    return _UnknownTask(TaskState.GONE, "Reconciliation: Task is unknown to the agent")


def on_operation_states_requested(
    state: Frameworks, event: OperationStatesRequested, now_ms: int
) -> list[LeaderEffect]:
    stream = state.subscribed(event.stream_id)
    if stream is None:
        return []
    framework_id = stream.framework_id

    def report_if_known(operation_id: OperationId, _now_ms: int) -> list[LeaderEffect]:
        record = state.registry.operation(framework_id, operation_id)
        if record is None:
            return []  # It was acknowledged between two batches.
        return [SendOperationUpdate(stream.stream_id, _latest_operation_update(record))]

    def report(query: tuple[OperationId, AgentId | None], _now_ms: int) -> list[LeaderEffect]:
        return [SendOperationUpdate(stream.stream_id, _reconcile(state, framework_id, *query))]

    if event.operations:
        return respond_in_batches(stream, event.operations, report, now_ms)
    operation_ids = state.registry.operation_ids_of(framework_id)
    return respond_in_batches(stream, operation_ids, report_if_known, now_ms)


def _latest_operation_update(record: OperationRecord) -> OperationUpdate:
    """Return the latest status without a uuid, since reconciliation is not acknowledged."""
    return replace(
        finished_update(record), uuid=b"", message="Reconciliation: Latest operation status"
    )


def _reconcile(
    state: Frameworks,
    framework_id: FrameworkId,
    operation_id: OperationId,
    agent_id: AgentId | None,
) -> OperationUpdate:
    record = state.registry.operation(framework_id, operation_id)
    if record is not None:
        return _latest_operation_update(record)
    pending_on = _agent_of_pending(state, framework_id, operation_id)
    if pending_on is not None:
        message = "Reconciliation: Operation is being decided"
        operation_state = OperationState.PENDING
        return OperationUpdate(framework_id, operation_id, pending_on, operation_state, message)
    agent = None if agent_id is None else state.registry.agents.get(agent_id)
    operation_state = OperationState.UNKNOWN
    message = "Reconciliation: Operation is unknown"
    if agent is not None and not agent.is_reachable:
        operation_state = OperationState.UNREACHABLE
        message = "Reconciliation: Agent is unreachable"
    return OperationUpdate(
        framework_id, operation_id, agent_id or AgentId(""), operation_state, message
    )


def _agent_of_pending(
    state: Frameworks, framework_id: FrameworkId, operation_id: OperationId
) -> AgentId | None:
    """Return the agent of an operation that waits for the log or for earlier steps."""
    for accept in state.accepts.values():
        steps = (accept.deciding, *accept.steps)
        ids = (getattr(step, "operation_id", None) for step in steps)
        if accept.framework_id == framework_id and operation_id in ids:
            return accept.agent_id
    return None


def on_kill_requested(state: Frameworks, event: KillRequested, now_ms: int) -> list[LeaderEffect]:
    stream = state.subscribed(event.stream_id)
    if stream is None:
        return respond_to_request(event.request, NOT_SUBSCRIBED)
    key = TaskKey(stream.framework_id, event.task_id)
    if key in state.accepted:
        # Its launch has not been proposed yet, so `run_steps` reports it as killed instead.
        state.accepted[key] = True
        return respond_to_request(event.request)
    task = state.registry.tasks.get(key)
    is_alive = task is not None and not task.state.is_terminal
    if not is_alive and key not in state.launching:
        # No such task is running, so respond with its last known state.
        asked = ReconciliationRequested(event.stream_id, ((event.task_id, event.agent_id),))
        known = on_reconciliation_requested(state, asked, now_ms)
        return known + respond_to_request(event.request)
    if key in state.launching:  # The log decides the launch first.
        state.killed_launches.add(key)
    return [propose(state, RequestKill(*key, event.grace_ms), now_ms, event.request)]


def on_kill_decided(
    state: LeaderContext, command: RequestKill, outcome: Outcome
) -> list[LeaderEffect]:
    if isinstance(outcome, Refused):
        return []  # The task has already terminated, and its status update says so.
    task = state.registry.tasks[TaskKey(command.framework_id, command.task_id)]
    link = state.agents.active_link(task.agent_id)
    if link is None:
        return []  # The order is in the registry, and is sent when the agent reconnects.
    return [SendOrder(link.link_id, order_kill(state, task))]


def may_run_unknown(state: LeaderContext, key: TaskKey, agent_id: AgentId | None) -> bool:
    """Return whether the hold may keep this task running, although the registry lacks it."""
    if not state.registry.restore.is_held:
        return False
    if agent_id is None:
        return any(key in link.unknown_tasks for link in state.agents.links.values())
    link = state.agents.active_link(agent_id)
    return link is None or key in link.unknown_tasks

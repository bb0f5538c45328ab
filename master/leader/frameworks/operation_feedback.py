"""Sends operation results to frameworks, and retries until they are acknowledged."""

from trimast.master.leader.effects import LeaderEffect, SendOperationUpdate, propose
from trimast.master.leader.events import OperationAcknowledged
from trimast.master.leader.periodic import PeriodicTask
from trimast.master.leader.state import LeaderState, OperationDelivery
from trimast.master.leader.steps import InvalidOperation
from trimast.master.registry.outcome import Outcome
from trimast.master.registry.records import OperationRecord
from trimast.master.registry.reservations import AcknowledgeOperation
from trimast.model.ids import AgentId, FrameworkId
from trimast.model.operation import Operation, OperationState, OperationUpdate
from trimast.model.refusal import RefusalReason, Refused


def send_operation_update(
    state: LeaderState, record: OperationRecord, now_ms: int
) -> list[LeaderEffect]:
    """Send a committed operation's result. A disconnected framework gets it on its return."""
    stream = state.frameworks.stream_of.get(record.framework_id)
    operation_id = record.operation.operation_id
    if stream is None or operation_id is None:
        return []
    retry_at_ms = now_ms + state.settings.report_retry_first_ms
    key = (record.framework_id, operation_id)
    state.operation_deliveries[key] = OperationDelivery(record.uuid, retry_at_ms)
    return [SendOperationUpdate(stream.stream_id, finished_update(record))]


def send_operation_updates(
    state: LeaderState, framework_id: FrameworkId, now_ms: int
) -> list[LeaderEffect]:
    """Send all unacknowledged results to a framework that has just subscribed."""
    return [
        effect
        for record in state.registry.operations_of(framework_id)
        for effect in send_operation_update(state, record, now_ms)
    ]


def repeat_operation_updates(state: LeaderState, now_ms: int) -> list[LeaderEffect]:
    overdue = [
        (key, delivery)
        for key, delivery in state.operation_deliveries.items()
        if delivery.retry_at_ms <= now_ms
    ]
    effects: list[LeaderEffect] = []
    for key, delivery in overdue:
        record = state.registry.operation(*key)
        stream = state.frameworks.stream_of.get(key[0])
        if record is None or record.uuid != delivery.uuid or stream is None:
            del state.operation_deliveries[key]
            continue
        wait_ms = state.settings.report_retry_first_ms << min(delivery.attempts, 30)
        delivery.retry_at_ms = now_ms + min(wait_ms, state.settings.report_retry_max_ms)
        delivery.attempts += 1
        update = finished_update(record)
        effects.append(SendOperationUpdate(stream.stream_id, update, is_repeat=True))
    state.reschedule(PeriodicTask.REPEAT_OPERATION_UPDATES, now_ms, is_more=False)
    return effects


def report_failed_operation(
    state: LeaderState,
    framework_id: FrameworkId,
    agent_id: AgentId,
    step: Operation | InvalidOperation,
    reason: str,
) -> list[LeaderEffect]:
    """Send an operation's failure once, without committing it.

    If the framework misses the update and reconciles, the operation is UNKNOWN.
    """
    stream = state.frameworks.stream_of.get(framework_id)
    if stream is None or step.operation_id is None:
        return []
    update = OperationUpdate(
        framework_id, step.operation_id, agent_id, OperationState.ERROR, reason
    )
    return [SendOperationUpdate(stream.stream_id, update)]


def on_operation_acknowledged(
    state: LeaderState, event: OperationAcknowledged, now_ms: int
) -> list[LeaderEffect]:
    stream = state.frameworks.subscribed(event.stream_id)
    if stream is None:
        return []
    record = state.registry.operation(stream.framework_id, event.operation_id)
    if record is None or record.uuid != event.uuid:
        return []  # Acknowledged already, or never sent.
    known = AcknowledgeOperation(stream.framework_id, event.operation_id, event.uuid)
    return [propose(state, known, now_ms)]


def on_operation_acknowledgement_decided(
    state: LeaderState, command: AcknowledgeOperation, outcome: Outcome
) -> list[LeaderEffect]:
    """Stop resending the result, unless an overloaded log refused the acknowledgement."""
    is_refused = isinstance(outcome, Refused) and outcome.reason is RefusalReason.OVERLOADED
    if not is_refused:
        state.operation_deliveries.pop((command.framework_id, command.operation_id), None)
    return []


def finished_update(record: OperationRecord) -> OperationUpdate:
    """Return the FINISHED update of a committed operation. Committing it completes it."""
    operation = record.operation
    assert operation.operation_id is not None
    return OperationUpdate(
        record.framework_id,
        operation.operation_id,
        record.agent_id,
        OperationState.FINISHED,
        converted=operation.converted,
        uuid=record.uuid,
    )

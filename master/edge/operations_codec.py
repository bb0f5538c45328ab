"""Converts framework calls about operations to leader events."""

from typing import Final

from master.leader.events import OperationAcknowledged, OperationStatesRequested
from master.leader.steps import InvalidGroup, InvalidOperation, InvalidTask, Step
from master.presence.frameworks import StreamId
from protos.mesos.v1 import mesos_pb2
from protos.mesos.v1.scheduler import scheduler_pb2
from trimast.edge.wire.bad_message import BadMessage
from trimast.edge.wire.operation_codec import (
    UnsupportedOperation,
    operation_from_proto,
    resources_of,
)
from trimast.edge.wire.resources_codec import check_few
from trimast.edge.wire.status_codec import UUID_BYTES
from trimast.model.ids import AgentId, OperationId, TaskId
from trimast.model.operation import Operation

_Operation = mesos_pb2.Offer.Operation
RECONCILED_MAX: Final = 5_000
"""The leader reconciles all operations of a call in one event loop iteration."""


def decode_operation(message: _Operation) -> Operation | InvalidOperation:
    """Decode an operation, or return an `InvalidOperation` with the error.

    Raises:
        UnsupportedOperation: Trimast does not implement this type of operation.
    """
    try:
        check_few(resources_of(message))
        return operation_from_proto(message)
    except UnsupportedOperation:
        raise
    except BadMessage as error:
        operation_id = OperationId(message.id.value) if message.id.value else None
        return InvalidOperation(_Operation.Type.Name(message.type), str(error), operation_id)


def reject_launch_with_id(message: _Operation) -> list[Step]:
    """Reject a launch that requests operation feedback, since task statuses are its feedback."""
    kind = _Operation.Type.Name(message.type)
    reason = f"The 'id' field is set, but {kind} operations give no feedback"
    if message.type == _Operation.LAUNCH_GROUP:
        tasks = message.launch_group.task_group.tasks
        return [InvalidGroup(tuple(TaskId(task.task_id.value) for task in tasks), reason)]
    tasks = message.launch.task_infos
    return [InvalidTask(TaskId(task.task_id.value), reason) for task in tasks]


def operation_acknowledged(
    stream_id: StreamId, message: scheduler_pb2.Call.AcknowledgeOperationStatus
) -> OperationAcknowledged:
    """Convert the call to an event, or raise BadMessage if it is invalid."""
    if len(message.uuid) != UUID_BYTES:
        raise BadMessage(f"Not a valid UUID: it has {len(message.uuid)} bytes, not 16")
    if not message.agent_id.value:
        raise BadMessage("Expecting 'agent_id' to be present")
    operation_id = OperationId(message.operation_id.value)
    return OperationAcknowledged(stream_id, operation_id, message.uuid)


def operation_states_requested(
    stream_id: StreamId, message: scheduler_pb2.Call.ReconcileOperations
) -> OperationStatesRequested:
    """Convert the call to an event, or raise BadMessage if it names too many operations."""
    if len(message.operations) > RECONCILED_MAX:
        raise BadMessage(f"A RECONCILE_OPERATIONS names at most {RECONCILED_MAX} operations")
    requested = (
        (
            OperationId(each.operation_id.value),
            AgentId(each.agent_id.value) if each.agent_id.value else None,
        )
        for each in message.operations
    )
    return OperationStatesRequested(stream_id, tuple(requested))

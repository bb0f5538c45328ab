"""Converts offers, operations and operation updates to and from their Mesos messages."""

from collections.abc import Collection, Iterable
from functools import lru_cache
from typing import Final

from trimast.mesos.codecs.resources import (
    allocated_to_proto,
    attributes_from_proto,
    attributes_to_proto,
    resources_from_proto,
    resources_to_proto,
)
from trimast.model.framework import Offer
from trimast.model.ids import AgentId, FrameworkId, OfferId, OperationId, validate_id
from trimast.model.operation import (
    Operation,
    OperationKind,
    OperationState,
    OperationUpdate,
    validate_operation,
)
from trimast.model.resources import Resources
from trimast.net.grpc.messages import BadMessage
from trimast.protos.mesos.v1 import mesos_pb2

AGENT_PATH = "/slave(1)"


def offer_to_proto(offer: Offer) -> mesos_pb2.Offer:
    message = mesos_pb2.Offer()
    fill_offer(message, offer)
    return message


def fill_offer(message: mesos_pb2.Offer, offer: Offer) -> None:
    """Write an offer into an empty message, which saves a copy if that is part of an event."""
    message.CopyFrom(_offer_template(offer.resources, offer.role))
    message.id.value = offer.offer_id
    message.framework_id.value = offer.framework_id
    message.agent_id.value = offer.agent_id
    address = message.url.address
    message.hostname = address.hostname = offer.hostname
    address.port = offer.http_port
    if offer.ip_address:
        address.ip = offer.ip_address
    if offer.attributes:
        message.attributes.extend(attributes_to_proto(offer.attributes))


@lru_cache(maxsize=1024)
def _offer_template(resources: Resources, role: str) -> mesos_pb2.Offer:
    """Return the fields that the offers of similar agents share."""
    message = mesos_pb2.Offer(resources=allocated_to_proto(resources, role))
    message.allocation_info.role = role
    message.url.scheme = "http"
    message.url.path = AGENT_PATH
    return message


def offer_from_proto(message: mesos_pb2.Offer) -> Offer:
    return Offer(
        offer_id=OfferId(message.id.value),
        framework_id=FrameworkId(message.framework_id.value),
        agent_id=AgentId(message.agent_id.value),
        resources=resources_from_proto(message.resources),
        hostname=message.hostname,
        http_port=message.url.address.port,
        attributes=attributes_from_proto(message.attributes),
        role=message.allocation_info.role,
        ip_address=message.url.address.ip,
    )


_Message = mesos_pb2.Offer.Operation
_FROM_NUMBER: Final = {
    _Message.RESERVE: OperationKind.RESERVE,
    _Message.UNRESERVE: OperationKind.UNRESERVE,
    _Message.CREATE: OperationKind.CREATE,
    _Message.DESTROY: OperationKind.DESTROY,
}
_TO_NUMBER: Final = {kind: number for number, kind in _FROM_NUMBER.items()}


class UnsupportedOperation(BadMessage):
    """A kind of operation, or an option of one, that is not supported yet."""


def operation_from_proto(message: _Message) -> Operation:
    """Convert an operation.

    Raises:
        UnsupportedOperation: This release does not support it.
        BadMessage: It is invalid.
    """
    if message.type not in _FROM_NUMBER:
        kind = _Message.Type.Name(message.type)
        raise UnsupportedOperation(f"{kind} operations are not supported yet")
    return _checked(operation_from_number(message.type, resources_of(message), _id_of(message)))


def operation_to_proto(operation: Operation) -> _Message:
    message = _Message(type=_TO_NUMBER[operation.kind])
    if operation.operation_id is not None:
        message.id.value = operation.operation_id
    resources = resources_to_proto(operation.resources)
    match operation.kind:
        case OperationKind.RESERVE:
            message.reserve.resources.extend(resources)
        case OperationKind.UNRESERVE:
            message.unreserve.resources.extend(resources)
        case OperationKind.CREATE:
            message.create.volumes.extend(resources)
        case OperationKind.DESTROY:
            message.destroy.volumes.extend(resources)
    return message


def resources_of(message: _Message) -> Collection[mesos_pb2.Resource]:
    """Return the resources of an operation of any type."""
    if message.type == _Message.RESERVE:
        return message.reserve.resources
    if message.type == _Message.UNRESERVE:
        return message.unreserve.resources
    if message.type == _Message.CREATE:
        return message.create.volumes
    return message.destroy.volumes


def operation_from_number(
    number: int, resources: Iterable[mesos_pb2.Resource], operation_id: OperationId | None = None
) -> Operation:
    """Convert an operation from its representation in the replicated log, or raise BadMessage."""
    kinds = {int(known): kind for known, kind in _FROM_NUMBER.items()}
    if number not in kinds:
        raise BadMessage(f"unknown operation type {number}")
    return Operation(kinds[number], resources_from_proto(resources), operation_id)


def _id_of(message: _Message) -> OperationId | None:
    if not message.HasField("id"):
        return None
    error = validate_id(message.id.value)
    if error is not None:
        raise BadMessage(f"Operation has invalid ID: {error}")
    return OperationId(message.id.value)


def _checked(operation: Operation) -> Operation:
    error = validate_operation(operation)
    if error is not None:
        raise BadMessage(error)
    return operation


_TO_PROTO: Final = {
    state: mesos_pb2.OperationState.Value(f"OPERATION_{state.name}") for state in OperationState
}
_FROM_PROTO: Final = {number: state for state, number in _TO_PROTO.items()}


def operation_update_to_proto(update: OperationUpdate) -> mesos_pb2.OperationStatus:
    message = mesos_pb2.OperationStatus(
        operation_id=mesos_pb2.OperationID(value=update.operation_id),
        state=_TO_PROTO[update.state],
        converted_resources=resources_to_proto(update.converted),
    )
    if update.message:
        message.message = update.message
    if update.uuid:
        message.uuid.value = update.uuid
    if update.agent_id:
        message.agent_id.value = update.agent_id
    return message


def operation_update_from_proto(
    message: mesos_pb2.OperationStatus, framework_id: FrameworkId
) -> OperationUpdate:
    """Convert an operation status. Raise BadMessage if its resources are invalid."""
    return OperationUpdate(
        framework_id=framework_id,
        operation_id=OperationId(message.operation_id.value),
        agent_id=AgentId(message.agent_id.value),
        state=_FROM_PROTO[message.state],
        message=message.message,
        converted=resources_from_proto(message.converted_resources),
        uuid=message.uuid.value,
    )

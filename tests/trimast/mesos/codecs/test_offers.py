import pytest

from trimast.framework.operations import create_volume, destroy_volumes, reserve, tracked, unreserve
from trimast.mesos.codecs.offers import (
    operation_from_number,
    operation_from_proto,
    operation_to_proto,
    operation_update_from_proto,
    operation_update_to_proto,
)
from trimast.model.ids import AgentId, FrameworkId, OperationId
from trimast.model.operation import Operation, OperationState, OperationUpdate
from trimast.net.grpc.messages import BadMessage
from trimast.protos.mesos.v1 import mesos_pb2

VOLUME = create_volume("db", "files", "data", disk_mib=64, principal="me")


@pytest.mark.parametrize(
    "operation",
    [
        reserve("db", cpus=1, principal="me"),
        unreserve(reserve("db", cpus=1).resources),
        VOLUME,
        destroy_volumes(VOLUME.resources),
        tracked(VOLUME, "op-1"),
    ],
    ids=lambda each: f"{each.kind} {each.operation_id}",
)
def test_operations_survive_encoding_and_decoding(operation: Operation) -> None:
    assert operation_from_proto(operation_to_proto(operation)) == operation


def test_invalid_operations_are_refused_with_the_reason() -> None:
    message = operation_to_proto(create_volume("db", "files", "../data", disk_mib=64))
    with pytest.raises(BadMessage, match="relative to the sandbox"):
        operation_from_proto(message)
    with pytest.raises(
        BadMessage, match="Operation has invalid ID: an id must not contain a slash"
    ):
        operation_from_proto(operation_to_proto(tracked(VOLUME, "a/b")))
    with pytest.raises(BadMessage, match="unknown operation type 99"):
        operation_from_number(99, ())
    grow = mesos_pb2.Offer.Operation(type=mesos_pb2.Offer.Operation.GROW_VOLUME)
    with pytest.raises(BadMessage, match="GROW_VOLUME operations are not supported yet"):
        operation_from_proto(grow)


FRAMEWORK = FrameworkId("f1")
CONVERTED = reserve("db", cpus=1).resources


@pytest.mark.parametrize("state", list(OperationState))
def test_every_state_survives_encoding_and_decoding(state: OperationState) -> None:
    update = OperationUpdate(
        FRAMEWORK, OperationId("op-1"), AgentId("a1"), state, "how it went", CONVERTED, b"u" * 16
    )
    assert operation_update_from_proto(operation_update_to_proto(update), FRAMEWORK) == update


def test_a_response_has_no_uuid_and_may_have_no_agent() -> None:
    response = OperationUpdate(FRAMEWORK, OperationId("o"), AgentId(""), OperationState.UNKNOWN)
    message = operation_update_to_proto(response)
    assert not message.HasField("uuid")
    assert not message.HasField("agent_id")
    assert operation_update_from_proto(message, FRAMEWORK) == response

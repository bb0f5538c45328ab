"""Conversion of calls about operations."""

import pytest

from tests.harness.leader.led_cluster import AGENT, FRAMEWORK, TASK, a_task
from trimast.framework import calls
from trimast.framework.operations import create_volume, reserve, tracked
from trimast.master.leader.effects import SendOperationUpdate
from trimast.master.leader.events import (
    OffersAccepted,
    OperationAcknowledged,
    OperationStatesRequested,
)
from trimast.master.leader.presence import StreamId
from trimast.master.leader.steps import InvalidGroup, InvalidOperation, InvalidTask
from trimast.master.mesos.scheduler_codec import event_from_call, event_from_effect
from trimast.mesos.codecs.offers import operation_to_proto, operation_update_from_proto
from trimast.mesos.codecs.tasks import task_info_to_proto
from trimast.model.ids import OperationId
from trimast.model.operation import OperationState, OperationUpdate
from trimast.net.grpc.messages import BadMessage
from trimast.protos.mesos.v1 import mesos_pb2
from trimast.protos.mesos.v1.scheduler.scheduler_pb2 import Call, Event

STREAM = StreamId(1)
OPERATION = OperationId("op-1")
UPDATE = OperationUpdate(FRAMEWORK, OPERATION, AGENT, OperationState.FINISHED, uuid=b"u" * 16)
Operation = mesos_pb2.Offer.Operation


def steps_of(*operations: Operation) -> tuple[object, ...]:
    call = Call(type=Call.ACCEPT)
    call.accept.offer_ids.add(value="o1")
    call.accept.operations.extend(operations)
    event = event_from_call(STREAM, call)
    assert isinstance(event, OffersAccepted)
    return event.launches


def test_an_invalid_operation_keeps_its_id() -> None:
    fine = tracked(reserve("db", cpus=1), OPERATION)
    broken = tracked(create_volume("db", "files", "../up", disk_mib=1), OPERATION)
    steps = steps_of(operation_to_proto(fine), operation_to_proto(broken))
    assert steps[0] == fine
    assert isinstance(steps[1], InvalidOperation)
    assert (steps[1].kind, steps[1].operation_id) == ("CREATE", OPERATION)


def test_a_launch_cannot_have_an_operation_id() -> None:
    launch = Operation(type=Operation.LAUNCH, id=mesos_pb2.OperationID(value="op-1"))
    launch.launch.task_infos.append(task_info_to_proto(a_task()))
    group = Operation(type=Operation.LAUNCH_GROUP, id=mesos_pb2.OperationID(value="op-2"))
    group.launch_group.executor.executor_id.value = "g"
    group.launch_group.task_group.tasks.append(task_info_to_proto(a_task()))
    fault = "The 'id' field is set, but {} operations give no feedback"
    assert steps_of(launch, group) == (
        InvalidTask(TASK, fault.format("LAUNCH")),
        InvalidGroup((TASK,), fault.format("LAUNCH_GROUP")),
    )


def test_operation_acknowledgements_are_decoded() -> None:
    call = calls.acknowledge_operation(FRAMEWORK, UPDATE)
    assert event_from_call(STREAM, call) == OperationAcknowledged(STREAM, OPERATION, UPDATE.uuid)


@pytest.mark.parametrize(
    ("change", "fault"),
    [
        (lambda a: setattr(a, "uuid", b"u"), "it has 1 bytes, not 16"),
        (lambda a: a.ClearField("agent_id"), "Expecting 'agent_id' to be present"),
        (lambda a: a.ClearField("operation_id"), "Not initialized: .*operation_id"),
    ],
)
def test_incomplete_acknowledgements_are_refused(change: object, fault: str) -> None:
    call = calls.acknowledge_operation(FRAMEWORK, UPDATE)
    change(call.acknowledge_operation_status)  # type: ignore[operator]
    with pytest.raises(BadMessage, match=fault):
        event_from_call(STREAM, call)


def test_operation_reconciliation_is_decoded() -> None:
    [call] = calls.reconcile_operations(FRAMEWORK, [OPERATION])
    call.reconcile_operations.operations.add(
        operation_id=mesos_pb2.OperationID(value="op-2"), agent_id=mesos_pb2.AgentID(value=AGENT)
    )
    asked = ((OPERATION, None), (OperationId("op-2"), AGENT))
    assert event_from_call(STREAM, call) == OperationStatesRequested(STREAM, asked)
    [for_all] = calls.reconcile_operations(FRAMEWORK, [])
    assert event_from_call(STREAM, for_all) == OperationStatesRequested(STREAM, ())


def test_operation_updates_are_separate_events() -> None:
    news = SendOperationUpdate(STREAM, UPDATE)
    event = event_from_effect(news, heartbeat_s=1, master=mesos_pb2.MasterInfo())
    assert event.type == Event.UPDATE_OPERATION_STATUS
    status = event.update_operation_status.status
    assert operation_update_from_proto(status, FRAMEWORK) == UPDATE


def test_too_many_operations_in_one_request_are_refused() -> None:
    call = Call(type=Call.RECONCILE_OPERATIONS)
    for _ in range(5_001):
        call.reconcile_operations.operations.add().operation_id.value = "o"
    with pytest.raises(BadMessage, match="at most 5000 operations"):
        event_from_call(STREAM, call)

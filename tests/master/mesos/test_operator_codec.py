"""Messages of the operator API."""

from tests.harness.leader.led_cluster import AGENT, FRAMEWORK
from trimast.master.mesos.operator_codec import operation_to_proto
from trimast.master.registry.records import OperationRecord
from trimast.model.ids import OperationId
from trimast.model.operation import Operation, OperationKind
from trimast.model.resources import Resources


def test_an_operation_has_its_resources_in_the_newest_format() -> None:
    operation = Operation(OperationKind.RESERVE, Resources.of({"mem(db)": 1}), OperationId("o"))
    message = operation_to_proto(OperationRecord(FRAMEWORK, AGENT, operation, 7))
    [resource] = message.info.reserve.resources
    assert (resource.HasField("role"), resource.HasField("reservation")) == (False, False)
    assert (resource.reservations[0].role, resource.allocation_info.role) == ("db", "db")

"""Operations with an id are kept until acknowledged."""

import pytest
from msgspec.structs import replace

from master.edge.registry_codec import SnapshotDecoder, snapshot_chunks
from master.registry import operations
from master.registry.frameworks import RemoveFramework
from master.registry.operations import AcknowledgeOperation
from master.registry.outcome import APPLIED
from master.registry.snapshot import capture
from tests.master.led_cluster import FRAMEWORK
from tests.master.registry.test_reservations import Registry
from trimast.framework.reserving import reserve, tracked
from trimast.model.ids import OperationId
from trimast.model.operation import Operation
from trimast.model.refusal import RefusalReason, Refused

OPERATION = OperationId("op-1")
RESERVE = tracked(reserve("db", cpus=1), OPERATION)


def registry_with_operation() -> Registry:
    registry = Registry()
    assert registry.convert(RESERVE) == APPLIED
    return registry


def why_not(registry: Registry, operation: Operation) -> str:
    refused = registry.convert(operation)
    assert isinstance(refused, Refused)
    assert refused.reason is RefusalReason.INVALID
    return refused.detail


def test_an_operation_with_an_id_is_kept_with_a_unique_uuid() -> None:
    registry = registry_with_operation()
    registry.convert(tracked(RESERVE, "op-2"))
    first, second = registry.state.operations_of(FRAMEWORK)
    assert (first.operation, first.fence) == (RESERVE, 3)
    assert len(first.uuid) == len(second.uuid) == 16
    assert first.uuid != second.uuid


def test_an_operation_without_an_id_is_not_kept() -> None:
    registry = Registry()
    registry.convert(reserve("db", cpus=1))
    assert registry.state.operations == {}


def test_a_duplicate_operation_id_is_refused() -> None:
    registry = registry_with_operation()
    before = registry.state.reserved.copy()
    assert why_not(registry, RESERVE) == "Operation has duplicate ID: op-1"
    assert registry.state.reserved == before


def test_an_acknowledged_operation_id_can_be_reused() -> None:
    registry = registry_with_operation()
    [record] = registry.state.operations_of(FRAMEWORK)
    known = AcknowledgeOperation(FRAMEWORK, OPERATION, record.uuid)
    wrong = replace(known, uuid=b"-" * 16)
    for refused in (registry.do(wrong), registry.do(replace(known, operation_id=OperationId("x")))):
        assert isinstance(refused, Refused)
    assert registry.do(known) == APPLIED
    assert registry.state.operations == {}
    assert isinstance(registry.do(known), Refused)
    assert registry.convert(RESERVE) == APPLIED
    [again] = registry.state.operations_of(FRAMEWORK)
    assert again.uuid != record.uuid


def test_unacknowledged_operations_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(operations, "UNACKNOWLEDGED_MAX", 1)
    registry = registry_with_operation()
    assert "1 unacknowledged operations" in why_not(registry, tracked(RESERVE, "op-2"))


def test_operations_of_a_removed_framework_are_forgotten() -> None:
    registry = registry_with_operation()
    registry.do(RemoveFramework(FRAMEWORK, None))
    assert registry.state.operations == {}


def test_operations_survive_a_snapshot() -> None:
    registry = registry_with_operation()
    reading = SnapshotDecoder()
    for chunk in snapshot_chunks(capture(registry.state)):
        reading.take(chunk)
    assert reading.state.operations == registry.state.operations

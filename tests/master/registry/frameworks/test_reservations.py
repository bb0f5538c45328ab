import pytest
from hypothesis import given
from hypothesis import strategies as st
from msgspec.structs import replace

from tests.harness.leader.led_cluster import AGENT, FRAMEWORK, a_task
from tests.harness.registry.operations import (
    OPERATION,
    RESERVE,
    convert,
    info_with,
    registry_with_agent,
    registry_with_operation,
)
from tests.harness.registry.story import Story
from trimast.framework.operations import create_volume, destroy_volumes, reserve, tracked, unreserve
from trimast.master.registry.cluster.agents import AdmitAgent, MarkAgentUnreachable
from trimast.master.registry.frameworks import reservations
from trimast.master.registry.frameworks.registration import RemoveFramework
from trimast.master.registry.frameworks.reservations import (
    AcknowledgeOperation,
    RemoveDestroyedVolumes,
)
from trimast.master.registry.frameworks.tasks import LaunchTask
from trimast.master.registry.outcome import APPLIED, Outcome
from trimast.master.registry.snapshot import capture
from trimast.master.server.registry_codec import SnapshotDecoder, snapshot_chunks
from trimast.model.agent import HeldVolume, VolumeRecord
from trimast.model.ids import OperationId, TaskId
from trimast.model.operation import Operation
from trimast.model.refusal import RefusalReason, Refused
from trimast.model.resources import Resources

VOLUME = create_volume("db", "files", "data", disk_mib=64)
DESTROY = destroy_volumes(VOLUME.resources)


def registry_with_volume() -> Story:
    """Return a registry with a volume that command 5 has created."""
    registry = registry_with_agent()
    convert(registry, reserve("db", disk_mib=64))
    convert(registry, VOLUME)
    return registry


def reason(outcome: Outcome) -> RefusalReason | None:
    return outcome.reason if isinstance(outcome, Refused) else None


def test_reservations_and_volumes_are_part_of_the_agent() -> None:
    registry = registry_with_volume()
    assert str(registry.state.total_on(AGENT)) == (
        "cpus:4;disk:36;disk(db)[files,data]:64;mem:1000"
    )
    record = VolumeRecord(HeldVolume("db", "files", 5))
    assert registry.state.volumes == {AGENT: (record,)}


def test_a_destroyed_volume_is_kept_until_its_agent_has_deleted_it() -> None:
    registry = registry_with_volume()
    convert(registry, DESTROY)
    doomed = VolumeRecord(HeldVolume("db", "files", 5), is_doomed=True)
    assert registry.state.volumes == {AGENT: (doomed,)}
    convert(registry, VOLUME)
    again = VolumeRecord(HeldVolume("db", "files", 7))
    assert registry.state.volumes == {AGENT: (doomed, again)}
    wrong = RemoveDestroyedVolumes(AGENT, (again.volume,))
    assert reason(registry.decide(wrong)) is RefusalReason.NOTHING_TO_DO
    registry.decide(RemoveDestroyedVolumes(AGENT, (doomed.volume,)))
    assert registry.state.volumes == {AGENT: (again,)}


def test_invalid_operations_change_nothing() -> None:
    registry = registry_with_volume()
    before = registry.state.total_on(AGENT)
    refused = {
        "more than there is": (reserve("db", disk_mib=37), RefusalReason.NOT_ENOUGH_RESOURCES),
        "not reserved": (
            create_volume("db", "other", "data", disk_mib=1),
            RefusalReason.NOT_ENOUGH_RESOURCES,
        ),
        "a part of a volume": (
            destroy_volumes(create_volume("db", "files", "data", disk_mib=1).resources),
            RefusalReason.INVALID,
        ),
    }
    for name, (operation, why) in refused.items():
        assert reason(convert(registry, operation)) is why, name
    convert(registry, reserve("db", disk_mib=2))
    same = create_volume("db", "files", "elsewhere", disk_mib=1)
    assert reason(convert(registry, same)) is RefusalReason.INVALID
    convert(registry, unreserve(reserve("db", disk_mib=2).resources))
    assert registry.state.total_on(AGENT) == before


def test_a_volume_that_is_used_is_not_destroyed_and_not_used_twice() -> None:
    registry = registry_with_volume()
    wants = Resources.of({"cpus": 100}) + VOLUME.resources
    registry.decide(LaunchTask(FRAMEWORK, a_task(resources=wants)))
    assert reason(convert(registry, DESTROY)) is RefusalReason.NOT_ENOUGH_RESOURCES
    twice = LaunchTask(FRAMEWORK, a_task(TaskId("t2"), resources=wants))
    assert reason(registry.decide(twice)) is RefusalReason.NOT_ENOUGH_RESOURCES


def test_a_launch_cannot_use_part_of_a_volume() -> None:
    registry = registry_with_volume()
    part = create_volume("db", "files", "data", disk_mib=1).resources
    launch = LaunchTask(FRAMEWORK, a_task(resources=part))
    assert reason(registry.decide(launch)) is RefusalReason.INVALID


def test_an_agent_with_less_than_is_reserved_is_not_admitted() -> None:
    registry = registry_with_volume()
    less = AdmitAgent(AGENT, info_with(Resources.of({"cpus": 4000, "disk": 63_000})))
    assert reason(registry.decide(less)) is RefusalReason.NOT_ENOUGH_RESOURCES
    more = AdmitAgent(AGENT, info_with(Resources.of({"cpus": 1000, "disk": 64_000})))
    assert reason(registry.decide(more)) is None


def test_operations_need_a_reachable_agent() -> None:
    registry = registry_with_agent()
    registry.decide(MarkAgentUnreachable(AGENT))
    assert reason(convert(registry, reserve("db", cpus=1))) is RefusalReason.AGENT_GONE


def test_reservations_survive_a_snapshot() -> None:
    registry = registry_with_volume()
    convert(registry, DESTROY)
    convert(registry, reserve("db", cpus=1, principal="me"))
    reading = SnapshotDecoder()
    for chunk in snapshot_chunks(capture(registry.state)):
        reading.take(chunk)
    assert reading.state == registry.state


operations = st.sampled_from(
    [
        *(reserve(role, cpus=1, disk_mib=size) for role in ("db", "web") for size in (8, 40)),
        *(
            create_volume(role, name, "data", disk_mib=size)
            for role in ("db", "web")
            for name in ("a", "b")
            for size in (8, 40)
        ),
    ]
)
undone = operations.map(
    lambda each: (
        destroy_volumes(each.resources) if "[" in str(each.resources) else unreserve(each.resources)
    )
)


@given(st.lists(operations | undone, max_size=30))
def test_operations_never_change_the_total_of_an_agent(steps: list[Operation]) -> None:
    registry = registry_with_agent()  # Checks the sums after each step.
    for step in steps:
        convert(registry, step)
    kept = [r.volume for r in registry.state.volumes.get(AGENT, ()) if not r.is_doomed]
    assert len({(v.role, v.persistence_id) for v in kept}) == len(kept)
    assert len(kept) == str(registry.state.total_on(AGENT)).count("[")


def refusal_of(registry: Story, operation: Operation) -> str:
    refused = convert(registry, operation)
    assert isinstance(refused, Refused)
    assert refused.reason is RefusalReason.INVALID
    return refused.detail


def test_an_operation_with_an_id_is_kept_with_a_unique_uuid() -> None:
    registry = registry_with_operation()
    convert(registry, tracked(RESERVE, "op-2"))
    first, second = registry.state.operations[FRAMEWORK].values()
    assert (first.operation, first.fence) == (RESERVE, 4)
    assert len(first.uuid) == len(second.uuid) == 16
    assert first.uuid != second.uuid


def test_an_operation_without_an_id_is_not_kept() -> None:
    registry = registry_with_agent()
    convert(registry, reserve("db", cpus=1))
    assert registry.state.operations == {}


def test_a_duplicate_operation_id_is_refused() -> None:
    registry = registry_with_operation()
    before = registry.state.reserved.copy()
    assert refusal_of(registry, RESERVE) == "Operation has duplicate ID: op-1"
    assert registry.state.reserved == before


def test_an_acknowledged_operation_id_can_be_reused() -> None:
    registry = registry_with_operation()
    [record] = registry.state.operations[FRAMEWORK].values()
    known = AcknowledgeOperation(FRAMEWORK, OPERATION, record.uuid)
    wrong = replace(known, uuid=b"-" * 16)
    for refused in (
        registry.decide(wrong),
        registry.decide(replace(known, operation_id=OperationId("x"))),
    ):
        assert isinstance(refused, Refused)
    assert registry.decide(known) == APPLIED
    assert registry.state.operations == {}
    assert isinstance(registry.decide(known), Refused)
    assert convert(registry, RESERVE) == APPLIED
    [again] = registry.state.operations[FRAMEWORK].values()
    assert again.uuid != record.uuid


def test_unacknowledged_operations_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(reservations, "UNACKNOWLEDGED_MAX", 1)
    registry = registry_with_operation()
    assert "1 unacknowledged operations" in refusal_of(registry, tracked(RESERVE, "op-2"))


def test_operations_of_a_removed_framework_are_forgotten() -> None:
    registry = registry_with_operation()
    registry.decide(RemoveFramework(FRAMEWORK, None))
    assert registry.state.operations == {}


def test_operations_survive_a_snapshot() -> None:
    registry = registry_with_operation()
    reading = SnapshotDecoder()
    for chunk in snapshot_chunks(capture(registry.state)):
        reading.take(chunk)
    assert reading.state.operations == registry.state.operations

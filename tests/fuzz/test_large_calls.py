"""Calls of frameworks whose parts multiply each other's cost are refused, or take linear time."""

import pytest

from tests.fuzz.costly_inputs import create_container
from tests.harness.leader.led_cluster import STREAM, LedCluster, a_task, updates_in
from trimast.master.leader import events as ev
from trimast.master.leader.frameworks.accept_steps import STEPS_MAX
from trimast.master.leader.steps import InvalidGroup, InvalidOperation, TaskGroup
from trimast.master.mesos.scheduler_codec import decode_operation, event_from_call, group_from_proto
from trimast.mesos.codecs.containers import container_from_proto
from trimast.mesos.codecs.resources import resources_to_proto
from trimast.mesos.codecs.tasks import task_info_to_proto
from trimast.model.ids import TaskId
from trimast.model.resources import SCALAR_MILLI_MAX, Resources
from trimast.net.grpc.messages import BadMessage
from trimast.protos.mesos.v1 import mesos_pb2
from trimast.protos.mesos.v1.scheduler.scheduler_pb2 import Call

Operation = mesos_pb2.Offer.Operation


def a_group(tasks: int) -> Operation.LaunchGroup:
    group = Operation.LaunchGroup()
    group.executor.type = mesos_pb2.ExecutorInfo.DEFAULT
    group.executor.executor_id.value = "executor"
    for number in range(tasks):
        group.task_group.tasks.append(task_info_to_proto(a_task(TaskId(f"t{number}"))))
    return group


def error_of_group(group: Operation.LaunchGroup) -> str:
    step = group_from_proto(group)
    assert isinstance(step, InvalidGroup)
    return step.error


@pytest.mark.parametrize(
    ("amounts", "message"),
    [
        ({f"disk(db,ann{',=' * 101})": 1}, "at most 100 labels"),
        ({"disk(db)[a,a]": SCALAR_MILLI_MAX, "disk(db)[b,b]": SCALAR_MILLI_MAX}, "must be at most"),
    ],
    ids=["empty labels", "sum of kinds"],
)
def test_the_limits_of_resources_cover_all_parts(amounts: dict[str, int], message: str) -> None:
    operation = Operation(type=Operation.CREATE)
    operation.create.volumes.extend(resources_to_proto(Resources.of(amounts)))
    step = decode_operation(operation)
    assert isinstance(step, InvalidOperation)
    assert message in step.error


def test_the_volumes_of_a_container_are_not_compared_in_pairs() -> None:
    """Protobuf compares in C, where no lines count. So many pairs would exceed the timeout."""
    container = container_from_proto(create_container(volume_count=100_000))
    assert container.image is not None


def test_the_executor_of_a_group_is_converted_once() -> None:
    step = group_from_proto(a_group(2))
    assert isinstance(step, TaskGroup)
    assert step.tasks[0].executor is step.tasks[1].executor


def test_the_size_of_an_executor_counts_for_each_task_of_its_group() -> None:
    group = a_group(20)
    group.executor.data = bytes(100_000)
    assert "1048576 are allowed" in error_of_group(group)


def test_a_group_has_at_most_a_thousand_tasks() -> None:
    call = Call(type=Call.ACCEPT)
    call.accept.operations.add(type=Operation.LAUNCH_GROUP, launch_group=a_group(1_001))
    with pytest.raises(BadMessage, match="at most 1000 tasks, not 1001"):
        event_from_call(STREAM, call)


def test_ids_that_responses_repeat_are_short() -> None:
    group = a_group(2)
    group.task_group.tasks[0].agent_id.value = "x" * 256
    assert "agent id has at most 255" in error_of_group(group)
    call = Call(type=Call.ACCEPT)
    call.accept.offer_ids.add(value="x" * 256)
    with pytest.raises(BadMessage, match="offer id has at most 255"):
        event_from_call(STREAM, call)


def test_groups_are_rejected_in_batches_with_short_messages() -> None:
    cluster = LedCluster()
    cluster.agent_connects()
    cluster.framework_subscribes()
    task_ids = tuple(TaskId(f"t{number}") for number in range(STEPS_MAX))
    groups = (InvalidGroup(task_ids, "x" * 100_000),) * 3
    offer_ids = (cluster.next_offer().offer_id,)
    updates = updates_in(cluster.feed(ev.OffersAccepted(STREAM, offer_ids, groups, 0)))
    assert len(updates) == STEPS_MAX
    assert len(updates[0].message) == 2_000
    assert len(updates_in(cluster.wait(50))) == 2 * STEPS_MAX


def test_a_repeated_role_is_revived_once() -> None:
    call = Call(type=Call.REVIVE, revive=Call.Revive(roles=["web", "db", "web"]))
    assert event_from_call(STREAM, call) == ev.OffersRevived(STREAM, ("web", "db"))

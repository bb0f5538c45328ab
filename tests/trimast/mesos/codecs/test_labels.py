"""Names and ports for service discovery survive the way to agents and listings."""

from msgspec.structs import replace

from tests.harness.leader.led_cluster import a_task
from tests.harness.mesos.full_task import DISCOVERY
from trimast.mesos.codecs.labels import discovery_from_proto, discovery_to_proto
from trimast.mesos.codecs.tasks import (
    executor_info_from_proto,
    executor_info_to_proto,
    task_info_from_proto,
    task_info_to_proto,
)
from trimast.model.command import CommandInfo
from trimast.model.ids import ExecutorId
from trimast.model.task import NO_COMMAND, ExecutorInfo
from trimast.protos.mesos.v1 import mesos_pb2


def test_every_field_is_kept() -> None:
    message = discovery_to_proto(DISCOVERY)
    assert {field.name for field, _ in message.ListFields()} == {
        field.name for field in message.DESCRIPTOR.fields
    }
    assert discovery_from_proto(message) == DISCOVERY


def test_fields_that_are_not_set_stay_so() -> None:
    least = mesos_pb2.DiscoveryInfo(visibility=mesos_pb2.DiscoveryInfo.FRAMEWORK)
    assert discovery_to_proto(discovery_from_proto(least)) == least


def test_tasks_and_executors_have_it() -> None:
    executor = ExecutorInfo(
        ExecutorId("e"), command=CommandInfo("run"), source="somewhere", discovery=DISCOVERY
    )
    read = executor_info_from_proto(executor_info_to_proto(executor))
    assert (read.source, read.discovery) == ("somewhere", DISCOVERY)
    task = replace(a_task(), command=NO_COMMAND, executor=executor, discovery=DISCOVERY)
    assert task_info_from_proto(task_info_to_proto(task)).discovery == DISCOVERY

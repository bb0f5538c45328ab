"""Listings contain no commands, environments and data."""

from msgspec.structs import replace

from tests.harness.leader.led_cluster import a_report
from trimast.mesos.codecs.resources import attributes_to_proto
from trimast.mesos.codecs.statuses import status_to_proto
from trimast.mesos.listings import (
    attributes_document,
    fit_attributes,
    listed_executor,
    listed_health_check,
    listed_status,
)
from trimast.model.attributes import attributes_from_text
from trimast.model.checks import Check, HealthCheck, Probe, ProbeKind
from trimast.model.command import CommandInfo
from trimast.model.ids import ExecutorId
from trimast.model.resources import Resources
from trimast.model.task import ExecutorInfo
from trimast.model.task_lifecycle import TaskState
from trimast.protos.mesos.v1 import mesos_pb2

SECRET = "hunter2"
COMMAND = CommandInfo(f"serve {SECRET}", environment=(("TOKEN", SECRET),))


def test_an_executor_is_listed_without_command_and_data() -> None:
    info = ExecutorInfo(ExecutorId("x"), command=COMMAND, name="mine", data=SECRET.encode())
    listed = listed_executor(info)
    assert (listed.executor_id.value, listed.name) == ("x", "mine")
    assert not listed.HasField("command")
    assert SECRET.encode() not in listed.SerializeToString()


def test_a_health_check_is_listed_without_command() -> None:
    listed = listed_health_check(HealthCheck(Check(Probe(ProbeKind.COMMAND, COMMAND))))
    assert (listed.type, listed.consecutive_failures) == (listed.COMMAND, 3)
    assert SECRET.encode() not in listed.SerializeToString()


def test_a_status_is_listed_without_data() -> None:
    update = replace(a_report(TaskState.RUNNING, 1, fence=1), data=SECRET.encode())
    assert SECRET.encode() in status_to_proto(update).SerializeToString()
    assert SECRET.encode() not in listed_status(update).SerializeToString()


def test_a_limitation_has_its_resources_in_the_newest_format() -> None:
    update = replace(a_report(TaskState.FAILED, 1, fence=1), limitation=Resources.of({"mem": 1}))
    [resource] = listed_status(update).limitation.resources
    assert not resource.HasField("role")


ATTRIBUTES = attributes_from_text("version:1.2.3;generation:3;slots:[1-2, 5-9]")


def test_numbers_are_scalars_and_spans_are_ranges() -> None:
    version, generation, slots = messages = attributes_to_proto(ATTRIBUTES)
    fit_attributes(messages)
    assert (version.type, version.text.value) == (mesos_pb2.Value.TEXT, "1.2.3")
    assert (generation.type, generation.scalar.value) == (mesos_pb2.Value.SCALAR, 3)
    assert [(span.begin, span.end) for span in slots.ranges.range] == [(1, 2), (5, 9)]
    assert [each.HasField("text") for each in messages] == [True, False, False]


def test_older_pages_have_numbers_and_texts() -> None:
    expected = {"version": "1.2.3", "generation": 3.0, "slots": "[1-2, 5-9]"}
    assert attributes_document(ATTRIBUTES) == expected

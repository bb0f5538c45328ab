"""Listings contain no commands, environments and data."""

from msgspec.structs import replace

from tests.master.led_cluster import a_report
from trimast.edge.mesos.listed import listed_executor, listed_health_check, listed_status
from trimast.edge.wire.status_codec import status_to_proto
from trimast.model.checks import Check, HealthCheck, Probe, ProbeKind
from trimast.model.command import CommandInfo
from trimast.model.executor import ExecutorInfo
from trimast.model.ids import ExecutorId
from trimast.model.resources import Resources
from trimast.model.task_lifecycle import TaskState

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

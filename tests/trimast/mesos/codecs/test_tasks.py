"""Conversion of tasks. Errors have the text that Mesos clients know."""

import math
from collections.abc import Callable

import pytest
from msgspec.structs import replace

from tests.harness.mesos.full_task import FULL
from trimast.mesos.codecs.tasks import (
    limits_from_proto,
    limits_to_proto,
    task_info_from_proto,
    task_info_to_proto,
)
from trimast.model.command import CommandInfo
from trimast.model.container import ContainerInfo, ImageInfo
from trimast.model.ids import AgentId, TaskId
from trimast.model.resources import Resources
from trimast.model.task import TaskInfo
from trimast.net.grpc.messages import BadMessage
from trimast.protos.mesos.v1 import mesos_pb2


def test_a_task_survives_encoding_and_decoding() -> None:
    assert task_info_from_proto(task_info_to_proto(FULL)) == FULL


def test_a_command_is_a_shell_line_by_default() -> None:
    message = task_info_to_proto(FULL)
    message.command.ClearField("shell")
    assert task_info_from_proto(message).command.shell


def with_image() -> TaskInfo:
    own = CommandInfo("", shell=False, arguments=("--fast",))
    return replace(FULL, command=own, container=ContainerInfo(image=ImageInfo("alpine")))


def test_a_task_with_an_image_needs_no_command() -> None:
    assert task_info_from_proto(task_info_to_proto(with_image())) == with_image()


def test_a_task_with_an_image_has_no_command_checks() -> None:
    message = task_info_to_proto(with_image())
    message.health_check.command.value = "true"
    with pytest.raises(BadMessage, match="by HTTP and TCP, not by a command"):
        task_info_from_proto(message)
    message = task_info_to_proto(with_image())
    message.command.shell = True
    with pytest.raises(BadMessage, match="has no value"):
        task_info_from_proto(message)


def test_a_custom_executor_gets_the_image_of_its_task() -> None:
    message = task_info_to_proto(with_image())
    message.ClearField("command")
    message.executor.executor_id.value = "e"
    message.executor.command.value = "x"
    assert task_info_from_proto(message).container == with_image().container


Change = Callable[[mesos_pb2.TaskInfo], object]


@pytest.mark.parametrize(
    ("change", "fault"),
    [
        (lambda t: t.task_id.__setattr__("value", ""), "invalid ID: an id must not be empty"),
        (
            lambda t: t.task_id.__setattr__("value", "a/b"),
            "invalid ID: an id must not contain a slash",
        ),
        (lambda t: t.task_id.__setattr__("value", "x" * 256), "at most 255 characters"),
        (lambda t: t.ClearField("command"), "at least one"),
        (lambda t: t.ClearField("resources"), "Task uses no resources"),
        (lambda t: t.command.ClearField("value"), "has no value"),
        (lambda t: t.command.__setattr__("value", "a\0b"), "NUL character"),
        (
            lambda t: t.command.arguments.append("x" * 200_000),
            "has 200000 bytes; Linux allows 131071",
        ),
        (lambda t: t.command.uris.add(value="gopher://x/y"), "has the scheme 'gopher'"),
        (
            lambda t: t.command.uris.extend([mesos_pb2.CommandInfo.URI(value="/a")] * 257),
            "259 uris; 256 are allowed",
        ),
        (lambda t: t.command.environment.variables.add(name="A=B", value="1"), "without '='"),
        (lambda t: t.command.environment.variables.add(name="A"), "must have a value set"),
        (lambda t: t.kill_policy.grace_period.__setattr__("nanoseconds", -1), "non-negative"),
        (
            lambda t: t.container.__setattr__("type", mesos_pb2.ContainerInfo.DOCKER),
            "so must have docker",
        ),
        (lambda t: t.health_check.SetInParent(), "HealthCheck must specify 'type'"),
    ],
)
def test_invalid_tasks_are_refused_with_the_reason(change: Change, fault: str) -> None:
    message = task_info_to_proto(FULL)
    change(message)
    with pytest.raises(BadMessage, match=fault):
        task_info_from_proto(message)


def test_a_secret_variable_is_refused_as_such() -> None:
    message = task_info_to_proto(with_image())
    variable = message.command.environment.variables.add(name="KEY", value="a")
    variable.secret.value.data = b"hunter2"
    with pytest.raises(BadMessage, match="'KEY' of type 'VALUE' must not have a secret set"):
        task_info_from_proto(message)
    variable.type = variable.SECRET
    with pytest.raises(BadMessage, match="'KEY' is of type 'SECRET', which is not supported"):
        task_info_from_proto(message)


RESOURCES = Resources.of({"cpus": 1_000, "mem": 64_000})


def test_limits_survive_encoding_and_decoding() -> None:
    limits = (("cpus", 1_500), ("mem", None))
    task = TaskInfo(TaskId("t"), "t", AgentId("a"), RESOURCES, CommandInfo("true"), limits=limits)
    message = task_info_to_proto(task)
    assert message.limits["mem"].value == math.inf
    assert task_info_from_proto(message) == task
    assert task_info_from_proto(task_info_to_proto(replace(task, limits=()))).limits == ()


@pytest.mark.parametrize(
    ("name", "value", "fault"),
    [
        ("cpus", 0.5, "below its request, 1"),
        ("cpus", -1.0, "below its request"),
        ("mem", math.nan, "at most"),
        ("mem", 1e300, "at most"),
        ("disk", 5.0, "only cpus and mem"),
        ("mem", -math.inf, "below its request"),
    ],
)
def test_invalid_limits_are_refused(name: str, value: float, fault: str) -> None:
    message = mesos_pb2.TaskInfo()
    message.limits[name].value = value
    with pytest.raises(BadMessage, match=fault):
        limits_from_proto(message.limits, RESOURCES)


def test_limits_of_unused_resources_are_refused() -> None:
    message = mesos_pb2.TaskInfo()
    limits_to_proto((("mem", 1),), message.limits)
    with pytest.raises(BadMessage, match="uses none"):
        limits_from_proto(message.limits, Resources.of({"cpus": 1}))

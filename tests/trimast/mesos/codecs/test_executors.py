"""Conversion of executors, and errors in them."""

from collections.abc import Callable

import pytest

from trimast.mesos.codecs.tasks import executor_info_from_proto, executor_info_to_proto
from trimast.model.command import CommandInfo
from trimast.model.ids import ExecutorId, FrameworkId
from trimast.model.resources import Resources
from trimast.model.task import ExecutorInfo, ExecutorKind
from trimast.net.grpc.messages import BadMessage
from trimast.protos.mesos.v1 import mesos_pb2

FULL = ExecutorInfo(
    ExecutorId("x"),
    command=CommandInfo("serve", environment=(("A", "1"),)),
    resources=Resources.of({"cpus": 100}),
    name="n",
    framework_id=FrameworkId("f"),
    shutdown_grace_ms=0,
    labels=(("k", "v"),),
    data=b"\0",
)


def test_executors_survive_encoding_and_decoding() -> None:
    found = executor_info_from_proto(executor_info_to_proto(FULL))
    assert (found, found.framework_id) == (FULL, FULL.framework_id)
    plain = ExecutorInfo(ExecutorId("x"), ExecutorKind.DEFAULT)
    assert executor_info_from_proto(executor_info_to_proto(plain)) == plain


def test_an_executor_without_a_type_is_custom() -> None:
    message = executor_info_to_proto(FULL)
    message.ClearField("type")
    assert executor_info_from_proto(message) == FULL


@pytest.mark.parametrize(
    ("change", "fault"),
    [
        (lambda m: m.executor_id.Clear(), "Executor has invalid ID"),
        (lambda m: m.ClearField("command"), "'ExecutorInfo.command' must be set"),
        (lambda m: m.command.ClearField("value"), "Executor's command has no value"),
        (lambda m: setattr(m, "type", 0), "'ExecutorInfo.type' must be 'CUSTOM' or 'DEFAULT'"),
        (lambda m: setattr(m, "type", 1), "'ExecutorInfo.command' must not be set for 'DEFAULT'"),
        (
            lambda m: setattr(m.shutdown_grace_period, "nanoseconds", -1),
            "'shutdown_grace_period' must be non-negative",
        ),
    ],
)
def test_invalid_executors_are_refused_with_the_reason(
    change: Callable[[mesos_pb2.ExecutorInfo], object], fault: str
) -> None:
    message = executor_info_to_proto(FULL)
    change(message)
    with pytest.raises(BadMessage, match=fault):
        executor_info_from_proto(message)


def test_a_container_is_accepted_only_if_it_asks_for_nothing() -> None:
    message = executor_info_to_proto(FULL)
    message.container.type = mesos_pb2.ContainerInfo.MESOS
    message.container.mesos.SetInParent()
    assert executor_info_from_proto(message) == FULL
    message.container.network_infos.add(name="none")
    with pytest.raises(BadMessage, match="Executor uses container"):
        executor_info_from_proto(message)

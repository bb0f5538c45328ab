"""An order to run a task that cannot be read is still one that can be refused."""

import pytest

from agent.edge.run_order_codec import run_task_from_proto
from protos.mesos.v1 import mesos_pb2
from protos.trimast.v1 import agent_link_pb2
from tests.agent.fake_master import run_task
from tests.agent.one_agent import KEY
from trimast.edge.wire.bad_message import BadMessage
from trimast.edge.wire.resources_codec import resources_to_proto
from trimast.model.executor import ExecutorKind
from trimast.model.resources import Resources


def with_field_of_later_version(run: agent_link_pb2.RunTask) -> agent_link_pb2.RunTask:
    run.task.MergeFromString(bytes([0xFA, 0x7D, 1, 65]))  # Field 2015: "A".
    return run


def with_value_of_later_version(run: agent_link_pb2.RunTask) -> agent_link_pb2.RunTask:
    run.task.check.MergeFromString(bytes([8, 99]))  # CheckInfo.type
    return run


def with_invalid_text(run: agent_link_pb2.RunTask) -> agent_link_pb2.RunTask:
    run.task.MergeFromString(b"\x0a\x01\xe9")  # TaskInfo.name in Latin-1.
    return run


def with_odd_resource(run: agent_link_pb2.RunTask) -> agent_link_pb2.RunTask:
    run.task.resources.extend(resources_to_proto(Resources.of({}, {}, {"zone": ["a;b"]})))
    return run


def test_a_readable_task_has_no_fault() -> None:
    run = run_task_from_proto(run_task("t", "true", 7))
    assert (run.key, run.fence, run.decode_error, run.task.command.value) == (KEY, 7, "", "true")


@pytest.mark.parametrize(
    ("message", "fault"),
    [
        (with_field_of_later_version(run_task("t", "true", 7)), "only later versions know"),
        (with_value_of_later_version(run_task("t", "true", 7)), "only later versions know"),
        (with_invalid_text(run_task("t", "true", 7)), "'name' is not valid UTF-8"),
        (with_odd_resource(run_task("t", "true", 7)), "Task's resources cannot be recorded: "),
        (run_task("t", "", 7), "Task's command has no value"),
        (run_task("t", "x" * 131_072, 7), "131072"),
    ],
)
def test_an_unreadable_task_has_its_key_and_a_fault(
    message: agent_link_pb2.RunTask, fault: str
) -> None:
    run = run_task_from_proto(message)
    assert (run.key, run.fence) == (KEY, 7)
    assert fault in run.decode_error


def test_an_unreadable_task_still_belongs_to_its_group() -> None:
    message = with_invalid_text(run_task("t", "true", 7))
    message.task.executor.executor_id.value = "group"
    message.task.executor.type = mesos_pb2.ExecutorInfo.DEFAULT
    executor = run_task_from_proto(message).task.executor
    assert executor is not None
    assert (executor.executor_id, executor.kind) == ("group", ExecutorKind.DEFAULT)


def test_a_path_is_no_group() -> None:
    """The name of a group becomes that of a directory, which is removed later."""
    message = with_invalid_text(run_task("t", "true", 7))
    message.task.executor.executor_id.value = "../.."
    assert run_task_from_proto(message).task.executor is None


@pytest.mark.parametrize(
    ("message", "fault"),
    [
        (run_task("t", "true", 0), "must contain its fence"),
        (run_task("a/b", "true", 7), "task id: "),
        (run_task("t", "true", 7, framework_id=".."), "framework id: '..' cannot be an id"),
    ],
)
def test_without_a_key_and_a_fence_nothing_can_be_reported(
    message: agent_link_pb2.RunTask, fault: str
) -> None:
    with pytest.raises(BadMessage, match=fault):
        run_task_from_proto(message)

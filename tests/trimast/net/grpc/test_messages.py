"""Errors name the fields that a message lacks."""

import pytest
from google.protobuf.message import Message

from trimast.net.grpc import messages
from trimast.net.grpc.messages import BadMessage, check_text, in_batches, missing_fields
from trimast.protos.mesos.v1 import mesos_pb2
from trimast.protos.mesos.v1.scheduler import scheduler_pb2


def test_a_complete_message_has_no_missing_fields() -> None:
    assert missing_fields(mesos_pb2.FrameworkID(value="f")) == ""


def test_missing_fields_are_named() -> None:
    assert "value" in missing_fields(mesos_pb2.FrameworkID())


GOOD = "good"
BAD = b"ba\xff\xfed"


def spoiled(message: Message) -> Message:
    """The call with invalid UTF-8, as a careless client sends it."""
    data = message.SerializePartialToString().replace(b"spoil", BAD)
    return type(message).FromString(data)


def a_call() -> scheduler_pb2.Call:
    call = scheduler_pb2.Call(type=scheduler_pb2.Call.ACCEPT)
    call.framework_id.value = GOOD
    operation = call.accept.operations.add(type=mesos_pb2.Offer.Operation.LAUNCH)
    for _ in range(2):
        task = operation.launch.task_infos.add(name=GOOD)
        task.limits["cpus"].value = 1.0
        task.command.arguments.append(GOOD)
    return call


def spoil_name(call: scheduler_pb2.Call) -> None:
    call.accept.operations[0].launch.task_infos[1].name = "spoil"


def spoil_argument(call: scheduler_pb2.Call) -> None:
    call.accept.operations[0].launch.task_infos[1].command.arguments.append("spoil")


def spoil_first_of_several(call: scheduler_pb2.Call) -> None:
    call.accept.operations[0].launch.task_infos[0].command.arguments.insert(0, "spoil")


def spoil_key(call: scheduler_pb2.Call) -> None:
    call.accept.operations[0].launch.task_infos[1].limits["spoil"].value = 1.0


def spoil_id(call: scheduler_pb2.Call) -> None:
    call.framework_id.value = "spoil"


@pytest.mark.parametrize(
    ("spoil", "path"),
    [
        (spoil_id, "framework_id.value"),
        (spoil_name, "accept.operations.launch.task_infos.name"),
        (spoil_argument, "accept.operations.launch.task_infos.command.arguments"),
        (spoil_first_of_several, "accept.operations.launch.task_infos.command.arguments"),
        (spoil_key, "accept.operations.launch.task_infos.limits"),
    ],
)
def test_invalid_text_is_refused_with_its_field(spoil: object, path: str) -> None:
    call = a_call()
    assert callable(spoil)
    spoil(call)
    with pytest.raises(BadMessage, match=f"^'{path}' is not valid UTF-8$"):
        check_text(spoiled(call))


def test_valid_text_and_bytes_are_accepted() -> None:
    call = a_call()
    call.acknowledge.uuid = BAD
    check_text(call)


def test_too_many_nested_messages_are_refused(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(messages, "MESSAGES_MAX", 10)
    call = scheduler_pb2.Call(type=scheduler_pb2.Call.RECONCILE)
    for _ in range(4):
        call.reconcile.tasks.add().task_id.value = "t"
    check_text(call)  # The call, its body, and two messages for each task.
    call.reconcile.tasks.add().task_id.value = "t"
    with pytest.raises(BadMessage, match="more than 10 messages"):
        check_text(call)


def of_size(size_bytes: int) -> mesos_pb2.TaskID:
    message = mesos_pb2.TaskID(value="x" * (size_bytes - 2))
    assert message.ByteSize() == size_bytes
    return message


@pytest.mark.parametrize(
    ("sizes", "batches"),
    [
        ([], []),
        ([10, 10, 10], [[10, 10, 10]]),
        ([10, 20, 10], [[10, 20], [10]]),
        ([40, 10, 20], [[40], [10, 20]]),
        ([10, 40, 10], [[10], [40], [10]]),
    ],
)
def test_small_messages_are_sent_together(sizes: list[int], batches: list[list[int]]) -> None:
    found = in_batches(map(of_size, sizes), bytes_max=30)
    assert [[message.ByteSize() for message in batch] for batch in found] == batches

"""A change replaces one value, and the message can still be sent."""

from random import Random

from tests.fuzz.end_to_end.message_mutations import change_message, message_to_bytes
from tests.fuzz.end_to_end.requests import KnownIds
from tests.fuzz.end_to_end.scheduler_calls import launch
from trimast.protos.mesos.v1.scheduler import scheduler_pb2


def test_changes_reach_every_part_of_a_message() -> None:
    places = set()
    for seed in range(500):
        call = launch(KnownIds(), "task")
        places.add(change_message(Random(seed), call).place)
    task = "accept.operations.launch.task_infos"
    expected = {"accept.offer_ids.value", f"{task}.command.value", f"{task}.resources.scalar.value"}
    assert expected <= places


def test_texts_can_have_bytes_that_are_not_utf8() -> None:
    call = launch(KnownIds(), "<not UTF-8>")
    data = message_to_bytes(call)
    assert b"\xff" * len("<not UTF-8>") in data
    assert scheduler_pb2.Call.FromString(data).accept.filters.refuse_seconds == 0

"""Details of written JSON. Each of them has broken an existing client."""

import json
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from tests.harness.mesos.random_messages import messages, set_defaults
from trimast.mesos.json_parser import message_from_json
from trimast.mesos.json_writer import json_pieces, message_to_json
from trimast.protos.mesos.v1 import mesos_pb2
from trimast.protos.mesos.v1.agent import agent_pb2
from trimast.protos.mesos.v1.executor import executor_pb2
from trimast.protos.mesos.v1.master import master_pb2
from trimast.protos.mesos.v1.scheduler import scheduler_pb2


def test_an_offer_is_written_as_clients_know_it() -> None:
    event = scheduler_pb2.Event(type=scheduler_pb2.Event.OFFERS)
    offer = event.offers.offers.add(hostname="h")
    offer.id.value, offer.framework_id.value, offer.agent_id.value = "o", "f", "a"
    cpus = offer.resources.add(name="cpus", type=mesos_pb2.Value.SCALAR)
    cpus.scalar.value = 4
    ports = offer.resources.add(name="ports", type=mesos_pb2.Value.RANGES)
    ports.ranges.range.add(begin=31000, end=32000)
    assert message_to_json(event) == (
        b'{"type":"OFFERS","offers":{"offers":[{"id":{"value":"o"},"framework_id":{"value":"f"},'
        b'"agent_id":{"value":"a"},"hostname":"h","resources":[{"name":"cpus","type":"SCALAR",'
        b'"scalar":{"value":4.0}},{"name":"ports","type":"RANGES","ranges":{"range":'
        b'[{"begin":31000,"end":32000}]}}]}]}}'
    )


def test_unset_fields_are_written_with_their_default() -> None:
    info = mesos_pb2.FrameworkInfo(user="u", name="n")
    assert json.loads(message_to_json(info)) == {
        "user": "u",
        "name": "n",
        "failover_timeout": 0.0,
        "checkpoint": False,
    }
    command = mesos_pb2.CommandInfo(value="true")
    assert json.loads(message_to_json(command)) == {"value": "true", "shell": True}


def test_deprecated_fields_are_written_only_if_they_are_set() -> None:
    assert b"role" not in message_to_json(mesos_pb2.FrameworkInfo(user="u", name="n"))
    assert b'"role":"*"' in message_to_json(mesos_pb2.FrameworkInfo(user="u", name="n", role="*"))


def test_large_integers_are_numbers() -> None:
    duration = mesos_pb2.DurationInfo(nanoseconds=2**62)
    assert message_to_json(duration) == b'{"nanoseconds":4611686018427387904}'


def test_the_output_is_one_line_of_ascii_with_bytes_in_base64() -> None:
    status = mesos_pb2.TaskStatus(
        state=mesos_pb2.TASK_RUNNING, uuid=bytes(range(16)), message="é\n\u20ac"
    )
    status.task_id.value = "t"
    assert message_to_json(status) == (
        b'{"task_id":{"value":"t"},"state":"TASK_RUNNING","message":"\\u00e9\\n\\u20ac",'
        b'"uuid":"AAECAwQFBgcICQoLDA0ODw=="}'
    )


def test_maps_are_objects_and_infinity_is_a_string() -> None:
    task = mesos_pb2.TaskInfo(name="n")
    task.task_id.value = task.agent_id.value = "x"
    task.limits["mem"].value = float("inf")
    assert json.loads(message_to_json(task))["limits"] == {"mem": {"value": "Infinity"}}


@given(st.data())
def test_json_and_protobuf_are_equivalent(data: st.DataObject) -> None:
    kinds = (
        scheduler_pb2.Event,
        scheduler_pb2.Call,
        executor_pb2.Event,
        executor_pb2.Call,
        master_pb2.Response,
    )
    kind = data.draw(st.sampled_from(kinds))
    message = data.draw(messages(kind))
    text = message_to_json(message)
    assert text.isascii()
    assert b"\n" not in text
    set_defaults(message)
    assert message_from_json(text, kind) == message


@given(st.data(), st.integers(-1, 60))
def test_the_pieces_form_the_same_document(data: st.DataObject, whole_bytes: int) -> None:
    for kind in (scheduler_pb2.Event, master_pb2.Response):
        message = data.draw(messages(kind))
        whole = json.loads(message_to_json(message))
        assert json.loads("".join(json_pieces(message, whole_bytes))) == whole


def test_large_messages_are_written_in_small_pieces() -> None:
    response = master_pb2.Response(type=master_pb2.Response.GET_TASKS)
    for number in range(1_000):
        task = response.get_tasks.tasks.add(name=f"t{number}", state=mesos_pb2.TASK_RUNNING)
        task.task_id.value = task.framework_id.value = task.agent_id.value = "x"
    pieces = list(json_pieces(response))
    assert len(pieces) > 1_000
    assert max(map(len, pieces)) < 1_000
    assert list(json_pieces(response.get_tasks.tasks[0])) != []


@pytest.mark.parametrize("response", [master_pb2.Response, agent_pb2.Response])
@pytest.mark.parametrize("whole_bytes", [0, 4096])
def test_empty_lists_of_tasks_and_agents_are_written(response: Any, whole_bytes: int) -> None:
    """Clients loop over them. Mesos omits other empty lists, such as those of offers and roles."""
    message = response(type=response.GET_STATE)
    for part in message.get_state.DESCRIPTOR.fields_by_name:
        getattr(message.get_state, part).SetInParent()
    state = json.loads("".join(json_pieces(message, whole_bytes)))["get_state"]
    tasks = ["tasks", "unreachable_tasks", "completed_tasks"]
    if response is agent_pb2.Response:
        tasks = ["pending_tasks", "queued_tasks", "launched_tasks", "terminated_tasks"]
        tasks.append("completed_tasks")
        assert state["get_executors"] == {"executors": [], "completed_executors": []}
    else:
        assert state["get_executors"] == {"executors": []}
        assert state["get_agents"] == {"agents": [], "recovered_agents": []}
    assert state["get_tasks"] == {name: [] for name in tasks}
    assert state["get_frameworks"] == {"frameworks": [], "completed_frameworks": []}

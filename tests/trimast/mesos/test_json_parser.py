"""JSON of clients is parsed leniently, and errors name the field."""

import contextlib
import json
from typing import Any

import pytest
from google.protobuf.message import Message
from hypothesis import given
from hypothesis import strategies as st

from tests.harness.random_strings import strings
from trimast.mesos.json_parser import DROPPED, FieldError, message_from_json, reader_of
from trimast.net.grpc.messages import BadMessage
from trimast.protos.mesos.v1 import mesos_pb2
from trimast.protos.mesos.v1.scheduler import scheduler_pb2

INFO = {"user": "u", "name": "n"}


def read(kind: type[Message], value: Any) -> Any:
    return message_from_json(json.dumps(value).encode(), kind)


def test_numbers_and_booleans_may_be_strings() -> None:
    info = read(mesos_pb2.FrameworkInfo, INFO | {"checkpoint": "true", "failover_timeout": "2.5"})
    assert info.checkpoint is True
    assert info.failover_timeout == 2.5
    assert read(mesos_pb2.DurationInfo, {"nanoseconds": "5"}).nanoseconds == 5
    assert read(mesos_pb2.DurationInfo, {"nanoseconds": 5e9}).nanoseconds == 5_000_000_000


def test_a_single_value_counts_as_a_list() -> None:
    info = read(
        mesos_pb2.FrameworkInfo,
        INFO | {"capabilities": {"type": "MULTI_ROLE"}, "roles": "r"},
    )
    assert [c.type for c in info.capabilities] == [mesos_pb2.FrameworkInfo.Capability.MULTI_ROLE]
    assert list(info.roles) == ["r"]


def test_unknown_fields_and_null_are_ignored() -> None:
    info = read(mesos_pb2.FrameworkInfo, INFO | {"webuiUrl": "x", "id": None, "roles": [None]})
    assert info == mesos_pb2.FrameworkInfo(user="u", name="n")


def test_unknown_enum_names_are_ignored() -> None:
    assert not read(scheduler_pb2.Call, {"type": "DANCE"}).HasField("type")
    with pytest.raises(BadMessage, match="Missing required fields: state"):
        read(mesos_pb2.TaskStatus, {"task_id": {"value": "t"}, "state": "TASK_DANCING"})


def test_a_map_is_an_object() -> None:
    task = {"name": "n", "task_id": {"value": "t"}, "agent_id": {"value": "a"}}
    read_task = read(mesos_pb2.TaskInfo, task | {"limits": {"mem": {"value": "Infinity"}}})
    assert read_task.limits["mem"].value == float("inf")


@pytest.mark.parametrize(
    ("part", "fault"),
    [
        ({"user": 5}, "user: expecting a string, not 5"),
        ({"checkpoint": 1}, "checkpoint: expecting true or false, not 1"),
        ({"failover_timeout": True}, "failover_timeout: expecting a number, not true"),
        ({"failover_timeout": "5s"}, 'failover_timeout: expecting a number, not "5s"'),
        ({"roles": [["r"]]}, r'roles\[0\]: expecting a string, not \["r"\]'),
        ({"id": "f"}, 'id: expecting an object, not "f"'),
        ({"capabilities": [{"type": 1}]}, r"capabilities\[0\].type: expecting the name of a Type"),
        ({"labels": {"labels": [{"key": 1}]}}, r"labels.labels\[0\].key: expecting a string"),
        ({"name": "\ud800"}, "name: the string has an unpaired surrogate"),
    ],
)
def test_an_invalid_value_is_named_with_the_expected_type(part: dict[str, Any], fault: str) -> None:
    with pytest.raises(
        BadMessage, match=f"Failed to convert JSON into FrameworkInfo protobuf: {fault}"
    ):
        read(mesos_pb2.FrameworkInfo, INFO | part)


@pytest.mark.parametrize("number", [2**63, -(2**63) - 1, 1.5, "1.5", "0x5", True])
def test_integers_out_of_range_are_refused(number: object) -> None:
    with pytest.raises(BadMessage, match="expecting an integer from -9223372036854775808 to"):
        read(mesos_pb2.DurationInfo, {"nanoseconds": number})


@pytest.mark.parametrize(
    "data",
    [b"", b"[]", b"5", b"{", b'{"a":NaN}', b"\xff", b"[" * 100_000, b'{"a":' + b"9" * 9_999],
)
def test_only_json_objects_are_accepted(data: bytes) -> None:
    with pytest.raises(BadMessage, match="Failed to parse body into JSON: "):
        message_from_json(data, scheduler_pb2.Call)


def test_size_and_depth_have_a_limit() -> None:
    with pytest.raises(BadMessage, match="more than 10 bytes"):
        message_from_json(b'{"a":    1}', scheduler_pb2.Call, bytes_max=10)
    deep: dict[str, Any] = {"value": "x"}
    for _ in range(70):
        deep = {"value": "x", "parent": deep}
    with pytest.raises(BadMessage, match="more than 64 messages are nested"):
        read(mesos_pb2.ContainerID, deep)


def test_missing_required_fields_are_named() -> None:
    with pytest.raises(BadMessage, match=r"protobuf: Missing required fields: .*agent_id"):
        read(mesos_pb2.TaskInfo, {"name": "n", "task_id": {"value": "t"}})


_KEYS: st.SearchStrategy[str] = (
    st.sampled_from(sorted(f.name for f in scheduler_pb2.Call.DESCRIPTOR.fields)) | strings()
)
_JSON: st.SearchStrategy[Any] = st.recursive(
    st.none() | st.booleans() | st.floats() | st.integers() | strings(),
    lambda inner: st.lists(inner) | st.dictionaries(_KEYS, inner),
    max_leaves=20,
)


@pytest.mark.long
@given(st.dictionaries(_KEYS, _JSON))
def test_any_input_is_parsed_or_refused(value: dict[str, Any]) -> None:
    data = json.dumps(value).encode()
    with contextlib.suppress(BadMessage):
        assert message_from_json(data, scheduler_pb2.Call).IsInitialized()


def test_too_many_values_are_refused() -> None:
    many = b'{"type":"REVIVE","unknown":[%b]}' % b",".join([b"{}"] * 60_000)
    with pytest.raises(BadMessage, match="more than 100000 values"):
        message_from_json(many, scheduler_pb2.Call)
    long = b'{"type":"REVIVE","unknown":"%b"}' % (b"x" * 1_000_000)
    assert message_from_json(long, scheduler_pb2.Call).type == scheduler_pb2.Call.REVIVE


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-32"])
def test_only_utf_8_is_accepted(encoding: str) -> None:
    with pytest.raises(BadMessage, match="Failed to parse body into JSON"):
        message_from_json('{"type":"REVIVE"}'.encode(encoding), scheduler_pb2.Call)


STATUS = mesos_pb2.TaskStatus.DESCRIPTOR.fields_by_name


def test_base64_may_lack_its_padding_and_have_line_breaks() -> None:
    read = reader_of(STATUS["uuid"])
    assert read("AAEC\nAw") == b"\x00\x01\x02\x03"
    with pytest.raises(FieldError, match="expecting a string in base64"):
        read("a-b_")


def test_an_unknown_enum_name_is_ignored() -> None:
    read = reader_of(STATUS["reason"])
    assert read("REASON_TASK_INVALID") == mesos_pb2.TaskStatus.REASON_TASK_INVALID
    assert read("REASON_WHIM") is DROPPED


def test_a_number_that_is_too_large_is_refused() -> None:
    read = reader_of(STATUS["timestamp"])
    assert read("Infinity") == float("inf")
    for number in (10**400, float("1e999")):
        with pytest.raises(FieldError, match="the number is too large"):
            read(number)


def test_an_error_has_the_path_of_its_field() -> None:
    fault = FieldError("no").within("c").within(3).within("b").within("a")
    assert str(fault) == "a.b[3].c: no"


def test_a_long_value_is_shortened_in_errors() -> None:
    assert len(str(FieldError.expecting("a number", "x" * 10_000))) < 150

"""Content types of responses follow from those that the client accepts."""

import pytest
from aiohttp.test_utils import make_mocked_request

from trimast.agent.mesos.content_types import (
    ResponseFormat,
    call_from_record,
    negotiate_format,
    record_type_of_request,
)
from trimast.mesos.calls import Refusal
from trimast.net.grpc.messages import BadMessage
from trimast.protos.mesos.v1.agent import agent_pb2

JSON = "application/json"
PROTOBUF = "application/x-protobuf"
RECORDIO = "application/recordio"


def negotiate(*, is_stream: bool, **headers: str) -> ResponseFormat | int:
    """Returns the content type, or the status of the refusal."""
    named = {name.replace("_", "-"): value for name, value in headers.items()}
    try:
        return negotiate_format(make_mocked_request("POST", "/", named), is_stream=is_stream)
    except Refusal as refusal:
        return refusal.status


@pytest.mark.parametrize("is_stream", [False, True])
@pytest.mark.parametrize(
    ("accept", "kind"),
    [
        ("*/*", JSON),
        (JSON, JSON),
        (PROTOBUF, PROTOBUF),
        (f"{RECORDIO}, {PROTOBUF}, {JSON};q=0.1", JSON),
        (f"{RECORDIO}, {PROTOBUF}", PROTOBUF),
    ],
)
def test_json_is_preferred_over_protobuf(accept: str, kind: str, is_stream: bool) -> None:
    assert negotiate(is_stream=is_stream, Accept=accept) == ResponseFormat(kind, kind)


def test_json_is_the_default() -> None:
    assert negotiate(is_stream=True) == ResponseFormat(JSON, JSON)
    assert negotiate(is_stream=True, Accept=RECORDIO) == ResponseFormat(RECORDIO, JSON)


def test_records_have_a_type_of_their_own() -> None:
    response = negotiate(is_stream=True, Accept=RECORDIO, Message_Accept=PROTOBUF)
    assert response == ResponseFormat(RECORDIO, PROTOBUF)
    assert isinstance(response, ResponseFormat)
    expected = {"Content-Type": RECORDIO, "Message-Content-Type": PROTOBUF}
    assert response.stream_headers == expected
    assert ResponseFormat(JSON, JSON).stream_headers == {"Content-Type": JSON}


@pytest.mark.parametrize(
    ("is_stream", "headers"),
    [
        (False, {"Accept": RECORDIO}),
        (True, {"Accept": "text/plain"}),
        (True, {"Accept": JSON, "Message_Accept": JSON}),
        (True, {"Accept": RECORDIO, "Message_Accept": "text/plain"}),
    ],
)
def test_unsupported_types_are_refused(is_stream: bool, headers: dict[str, str]) -> None:
    assert negotiate(is_stream=is_stream, **headers) == 406


@pytest.mark.parametrize(("kind", "status"), [(None, 400), ("text/plain", 415)])
def test_a_stream_declares_the_type_of_its_records(kind: str | None, status: int) -> None:
    headers = {} if kind is None else {"Message-Content-Type": kind}
    with pytest.raises(Refusal) as refusal:
        record_type_of_request(make_mocked_request("POST", "/", headers))
    assert refusal.value.status == status


def test_records_are_calls_in_either_encoding() -> None:
    call = agent_pb2.Call(type=agent_pb2.Call.GET_HEALTH)
    assert call_from_record(b'{"type":"GET_HEALTH"}', JSON) == call
    assert call_from_record(call.SerializeToString(), PROTOBUF) == call
    with pytest.raises(BadMessage, match="protobuf"):
        call_from_record(b"\xff", PROTOBUF)

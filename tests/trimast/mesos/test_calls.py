"""Content types and error messages of calls are those of Mesos."""

import pytest
from aiohttp.test_utils import make_mocked_request

from trimast.mesos.calls import JSON, PROTOBUF, Refusal, accepted_type, encoded
from trimast.protos.mesos.v1.scheduler import scheduler_pb2


@pytest.mark.parametrize(
    ("accept", "kind"),
    [
        (None, JSON),
        ("*/*", JSON),
        ("application/*;q=0.5", JSON),
        (JSON, JSON),
        (PROTOBUF, PROTOBUF),
        (f"{PROTOBUF}, {JSON};q=0.1", JSON),
        (f"text/html, {PROTOBUF}", PROTOBUF),
    ],
)
def test_content_types_follow_the_accept_header(accept: str | None, kind: str) -> None:
    headers = {} if accept is None else {"Accept": accept}
    assert accepted_type(make_mocked_request("POST", "/", headers)) == kind


def test_a_client_that_accepts_neither_type_is_refused() -> None:
    with pytest.raises(Refusal, match="Expecting 'Accept'") as refusal:
        accepted_type(make_mocked_request("POST", "/", {"Accept": "text/html"}))
    assert refusal.value.as_response().status == 406


def test_the_response_to_a_wrong_method_names_the_right_one() -> None:
    assert Refusal(405, "no", "POST").as_response().headers["Allow"] == "POST"


def test_a_message_can_be_sent_as_json_or_protobuf() -> None:
    event = scheduler_pb2.Event(type=scheduler_pb2.Event.HEARTBEAT)
    assert encoded(event, JSON) == b'{"type":"HEARTBEAT"}'
    assert scheduler_pb2.Event.FromString(encoded(event, PROTOBUF)) == event

"""Negotiates content types for calls of the agent API, which may be streams in both directions."""

from typing import Final

from aiohttp import web
from google.protobuf.message import DecodeError
from msgspec import Struct

from trimast.mesos.calls import JSON, PROTOBUF, Refusal
from trimast.mesos.json_parser import message_from_json
from trimast.net.grpc.messages import BadMessage
from trimast.protos.mesos.v1.agent import agent_pb2

RECORDIO: Final = "application/recordio"
MESSAGE_TYPE: Final = "Message-Content-Type"
MESSAGE_ACCEPT: Final = "Message-Accept"
_ANY: Final = {"*/*", "application/*", ""}


class ResponseFormat(Struct, frozen=True):
    """The negotiated content types of a response.

    Attributes:
        content_type: The type of the response.
        record_type: The type of the records in a RecordIO response; otherwise `content_type`.
    """

    content_type: str
    record_type: str

    @property
    def stream_headers(self) -> dict[str, str]:
        """The headers of a stream, which uses RecordIO regardless of `Accept`, as in Mesos."""
        headers = {"Content-Type": self.content_type}
        if self.content_type == RECORDIO:
            headers[MESSAGE_TYPE] = self.record_type
        return headers


def negotiate_format(request: web.Request, *, is_stream: bool) -> ResponseFormat:
    """Choose the response's content types. Raises Refusal if the client accepts none."""
    accepted = _parse_accept(request.headers.get("Accept", "*/*"))
    if accepted & {JSON, *_ANY}:
        chosen = JSON
    elif PROTOBUF in accepted:
        chosen = PROTOBUF
    elif RECORDIO in accepted and is_stream:
        return ResponseFormat(RECORDIO, _record_type(request))
    else:
        raise Refusal(
            406, f"Expecting 'Accept' to allow {JSON} or {PROTOBUF} or, of a stream, {RECORDIO}"
        )
    if MESSAGE_ACCEPT in request.headers:
        raise Refusal(406, f"Expecting '{MESSAGE_ACCEPT}' with 'Accept: {RECORDIO}' only")
    return ResponseFormat(chosen, chosen)


def record_type_of_request(request: web.Request) -> str:
    """Return the content type of the records in a streaming request. Raises Refusal."""
    given = request.headers.get(MESSAGE_TYPE)
    if given is None:
        raise Refusal(400, f"Expecting '{MESSAGE_TYPE}' to be set for a streaming request")
    if given not in {JSON, PROTOBUF}:
        raise Refusal(415, f"Expecting '{MESSAGE_TYPE}' of {JSON} or {PROTOBUF}, not {given[:80]}")
    return given


def call_from_record(data: bytes, record_type: str) -> agent_pb2.Call:
    """Decode one record of a streaming request. Raises BadMessage."""
    if record_type == JSON:
        return message_from_json(data, agent_pb2.Call)
    try:
        return agent_pb2.Call.FromString(data)
    except DecodeError:
        raise BadMessage("Failed to parse body into Call protobuf") from None


def _record_type(request: web.Request) -> str:
    accepted = _parse_accept(request.headers.get(MESSAGE_ACCEPT, JSON))
    if accepted & {JSON, *_ANY}:
        return JSON
    if PROTOBUF in accepted:
        return PROTOBUF
    raise Refusal(406, f"Expecting '{MESSAGE_ACCEPT}' to allow {JSON} or {PROTOBUF}")


def _parse_accept(header: str) -> set[str]:
    return {part.split(";")[0].strip().lower() for part in header.split(",")}

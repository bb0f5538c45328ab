"""Reads calls of the Mesos v1 API from HTTP requests, and encodes responses."""

from collections.abc import Iterator
from typing import Final

from aiohttp import web
from google.protobuf.message import DecodeError, Message

from trimast.auth.access_log import record_refused
from trimast.auth.principal import current_principal
from trimast.mesos.json_parser import message_from_json
from trimast.mesos.json_writer import json_pieces, message_to_json
from trimast.model.access import Verb
from trimast.model.strings import truncate_error
from trimast.net.grpc.messages import BadMessage, check_text
from trimast.net.server.http_server import BODIES, BodyRefused
from trimast.net.server.large_input import read_input

JSON: Final = "application/json"
PROTOBUF: Final = "application/x-protobuf"


Steps = Iterator[None]
"""Fills a message step by step, so that other work may run in between."""


class Refusal(Exception):
    """An error response. Clients recognise errors by their message.

    Args:
        methods: The allowed methods, for a 405 response.
    """

    def __init__(self, status: int, text: str, methods: str = "") -> None:
        super().__init__(truncate_error(text))
        self.status = status
        self._methods = methods

    def as_response(self) -> web.Response:
        headers = {"Allow": self._methods} if self._methods else None
        return web.Response(status=self.status, text=str(self), headers=headers)


def require(verb: Verb, action: str) -> None:
    """Raise Refusal unless the client has this permission for all tasks.

    Args:
        action: A description for the access log.
    """
    error = current_principal().validate_permission(verb)
    if error is not None:
        record_refused(action, error)
        raise Refusal(403, error)


def check_method(request: web.Request, *methods: str) -> None:
    """Raise Refusal unless the request has one of these methods."""
    if request.method not in methods:
        expected = ", ".join(f"'{method}'" for method in methods)
        text = f"Expecting one of {{ {expected} }}, but received '{request.method}'"
        raise Refusal(405, text, ", ".join(methods))


async def read_call[M: Message](request: web.Request, kind: type[M]) -> M:
    """Read a call. Raise Refusal unless it is a POST request with a valid message."""
    check_method(request, "POST")
    content_type = request.headers.get("Content-Type")
    if content_type is None:
        raise Refusal(400, "Expecting 'Content-Type' to be present")
    body = await read_body(request)
    return await read_input(len(body), parse_call, body, content_type, kind)


def parse_call[M: Message](body: bytes, content_type: str, kind: type[M]) -> M:
    """Parse a call, or raise Refusal."""
    if content_type == JSON:
        try:
            return message_from_json(body, kind)
        except BadMessage as error:
            raise Refusal(400, str(error)) from None
    if content_type != PROTOBUF:
        text = f"Expecting 'Content-Type' of {JSON} or {PROTOBUF}, not {content_type[:80]}"
        raise Refusal(415, text)
    call = kind()
    try:
        call.MergeFromString(body)
    except DecodeError:
        raise Refusal(400, "Failed to parse body into Call protobuf") from None
    try:
        check_text(call)
    except BadMessage as error:
        raise Refusal(400, f"Failed to parse body into Call protobuf: {error}") from None
    return call


async def read_body(request: web.Request) -> bytes:
    """Read the body. Raise Refusal on a timeout, or if too many bodies are unfinished."""
    try:
        return await request.app[BODIES].read(request)
    except BodyRefused as refused:
        raise Refusal(refused.status, str(refused)) from None


def accepted_type(request: web.Request) -> str:
    """Return the content type for the response, preferring JSON.

    Raises:
        Refusal: The client accepts neither JSON nor protobuf.
    """
    accept = request.headers.get("Accept", "*/*")
    kinds = {part.split(";")[0].strip().lower() for part in accept.split(",")}
    if kinds & {JSON, "*/*", "application/*", ""}:
        return JSON
    if PROTOBUF in kinds:
        return PROTOBUF
    raise Refusal(406, f"Expecting 'Accept' to allow {PROTOBUF} or {JSON}")


def encoded(message: Message, content_type: str) -> bytes:
    if content_type == JSON:
        return message_to_json(message)
    return message.SerializeToString()


def in_slices(message: Message, steps: Steps, content_type: str) -> Iterator[bytes]:
    """Fill the message, then encode it, in small pieces."""
    for _ in steps:
        yield b""
    if content_type != JSON:
        yield message.SerializeToString()
        return
    for piece in json_pieces(message):
        yield piece.encode("ascii")

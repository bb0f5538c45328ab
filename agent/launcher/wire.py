"""Frames of the connection between an agent and its launcher: each JSON object after its length."""

import json
from functools import lru_cache
from typing import Final

from agent.codecs.value_codec import to_plain
from agent.launcher import messages as msg
from agent.launcher.message_codec import to_wire

SOCKET_NAME: Final = "socket"
LENGTH_BYTES: Final = 4
MESSAGE_BYTES_MAX: Final = 32 * 1024 * 1024

_to_json: Final = json.JSONEncoder(
    separators=(",", ":"), check_circular=False, default=lru_cache(64)(to_plain)
).encode
"""Most tasks have the limits and restrictions of those before them."""


def to_frame(message: msg.Order | msg.Report) -> bytes:
    """Raises BadMessage if the message is too long."""
    return frame_of(to_wire(message))


def frame_of(plain: msg.Plain) -> bytes:
    """Raises BadMessage if the message is too long."""
    body = _to_json(plain).encode("ascii")
    if len(body) > MESSAGE_BYTES_MAX:
        raise msg.BadMessage(f"a message of {len(body)} bytes; {MESSAGE_BYTES_MAX} are allowed")
    return len(body).to_bytes(LENGTH_BYTES, "big") + body


class FrameReader:
    """Collects received bytes and returns complete messages."""

    def __init__(self) -> None:
        self._data = bytearray()

    def feed(self, data: bytes) -> list[msg.Plain]:
        """Raises BadMessage."""
        self._data += data
        messages: list[msg.Plain] = []
        begin = 0
        while len(self._data) - begin >= LENGTH_BYTES:
            length = int.from_bytes(self._data[begin : begin + LENGTH_BYTES], "big")
            if length > MESSAGE_BYTES_MAX:
                raise msg.BadMessage(
                    f"a message of {length} bytes; {MESSAGE_BYTES_MAX} are allowed"
                )
            end = begin + LENGTH_BYTES + length
            if len(self._data) < end:
                break
            messages.append(_from_body(bytes(self._data[begin + LENGTH_BYTES : end])))
            begin = end
        del self._data[:begin]
        return messages


def _from_body(body: bytes) -> msg.Plain:
    try:
        message = json.loads(body.decode())
    except ValueError as error:
        raise msg.BadMessage(f"not JSON: {body[:80]!r}") from error
    if not isinstance(message, dict):
        raise msg.BadMessage(f"not an object: {body[:80]!r}")
    return message

"""Frames on the connection between an agent and its launcher: a length, then a JSON message."""

from typing import Final

from trimast.agent.launcher.json_codec import DecodeError, Decoder, encode
from trimast.agent.launcher.messages import BadMessage, Order, Report, TerminalMessage

SOCKET_NAME: Final = "socket"
LENGTH_BYTES: Final = 4
MESSAGE_BYTES_MAX: Final = 32 * 1024 * 1024

ORDERS: Final = Decoder[Order](Order)
REPORTS: Final = Decoder[Report](Report)
TERMINAL_MESSAGES: Final = Decoder[TerminalMessage](TerminalMessage)


def to_frame(message: Order | Report | TerminalMessage) -> bytes:
    """Return the frame of a message, or raise BadMessage if it is too long."""
    body = encode(message)
    _check_length(len(body))
    return len(body).to_bytes(LENGTH_BYTES, "big") + body


class FrameReader[MessageT]:
    """Collects received bytes and returns complete messages."""

    def __init__(self, decoder: Decoder[MessageT]) -> None:
        self._decoder = decoder
        self._data = bytearray()

    def feed(self, data: bytes) -> list[MessageT]:
        """Return the messages that these bytes complete, or raise BadMessage."""
        self._data += data
        messages: list[MessageT] = []
        begin = 0
        while len(self._data) - begin >= LENGTH_BYTES:
            length = int.from_bytes(self._data[begin : begin + LENGTH_BYTES], "big")
            _check_length(length)
            end = begin + LENGTH_BYTES + length
            if len(self._data) < end:
                break
            try:
                messages.append(self._decoder.decode(bytes(self._data[begin + LENGTH_BYTES : end])))
            except DecodeError as error:
                raise BadMessage(str(error)) from error
            begin = end
        del self._data[:begin]
        return messages


def _check_length(length: int) -> None:
    if length > MESSAGE_BYTES_MAX:
        raise BadMessage(f"a message has {length} bytes, but the limit is {MESSAGE_BYTES_MAX}")

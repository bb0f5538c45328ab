"""Reads and writes ZooKeeper records: big-endian numbers and length-prefixed strings.

Source: zookeeper.jute of ZooKeeper 3.4, which later clients still support.
"""

import struct
from typing import Final

from trimast.mesos.zookeeper.nodes import Nodes

PASSWORD: Final = bytes(16)
"""The password of every session. It protects nothing, since sessions own nothing."""
EVENT_XID: Final = -1
_CONNECTED: Final = 3
_REPLY: Final = struct.Struct("!iqi")
_STAT: Final = struct.Struct("!qqqqiiiqiiq")


class BadRequest(Exception):
    """A request is malformed or too long. The message is for the log."""


class RequestReader:
    """Reads the fields of one request in order. Methods raise BadRequest if it is truncated."""

    def __init__(self, request: bytes) -> None:
        self._request = request
        self._at = 0

    @property
    def is_over(self) -> bool:
        return self._at >= len(self._request)

    def int32(self) -> int:
        return int.from_bytes(self._next(4), signed=True)

    def int64(self) -> int:
        return int.from_bytes(self._next(8), signed=True)

    def flag(self) -> bool:
        return self._next(1) != b"\0"

    def buffer(self) -> bytes:
        return self._next(max(0, self.int32()))  # A length of -1 means null.

    def text(self) -> str:
        try:
            return self.buffer().decode()
        except UnicodeDecodeError:
            raise BadRequest("a string is not valid UTF-8") from None

    def texts(self) -> list[str]:
        return [self.text() for _ in range(self.int32())]

    def _next(self, size: int) -> bytes:
        part = self._request[self._at : self._at + size]
        if len(part) < size:
            raise BadRequest("the request is too short")
        self._at += size
        return part


def message(body: bytes) -> bytes:
    return _int32(len(body)) + body


def connected(session_id: int, timeout_ms: int, *, knows_read_only: bool) -> bytes:
    """Return the response to the first request of a connection."""
    answer = _int32(0) + _int32(timeout_ms) + session_id.to_bytes(8) + buffer(PASSWORD)
    if knows_read_only:
        return answer + b"\0"
    return answer


def reply(xid: int, zxid: int, error: int = 0, body: bytes = b"") -> bytes:
    return _REPLY.pack(xid, zxid, error) + body


def event(kind: int, path: str) -> bytes:
    return reply(EVENT_XID, -1, body=_int32(kind) + _int32(_CONNECTED) + text(path))


def buffer(value: bytes) -> bytes:
    return _int32(len(value)) + value


def text(value: str) -> bytes:
    return buffer(value.encode())


def texts(values: list[str]) -> bytes:
    return _int32(len(values)) + b"".join(map(text, values))


def stat(nodes: Nodes, path: str) -> bytes:
    changed = nodes.changed_at(path)
    children = nodes.children(path)
    size = len(nodes.data[path])
    return _STAT.pack(changed, changed, 0, 0, 0, changed, 0, 0, size, len(children), changed)


def _int32(value: int) -> bytes:
    return value.to_bytes(4, signed=True)

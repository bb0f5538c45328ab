"""Requests as ZooKeeper clients send them."""

from trimast.mesos.zookeeper import wire
from trimast.mesos.zookeeper.server import Request


def connect(
    *, seen_epoch: int = 0, timeout_ms: int = 10_000, session_id: int = 0, is_new: bool = True
) -> bytes:
    """Return the request that opens or resumes a session.

    Args:
        is_new: The client belongs to ZooKeeper 3.4 or later.
    """
    first = int32(0) + int64(seen_epoch) + int32(timeout_ms) + int64(session_id)
    return first + wire.buffer(wire.PASSWORD) + (b"\0" if is_new else b"")


def request(kind: int, body: bytes = b"", *, xid: int = 1) -> bytes:
    return int32(xid) + int32(kind) + body


def read(kind: Request, path: str, *, watch: bool = False) -> bytes:
    return request(kind, wire.text(path) + bytes([watch]))


def set_watches(seen_epoch: int, *paths: list[str]) -> bytes:
    """Return the request that restores a client's watches.

    Args:
        paths: Three lists: existing nodes, missing nodes, and nodes whose children are watched.
    """
    return request(Request.SET_WATCHES, int64(seen_epoch) + b"".join(map(wire.texts, paths)))


def int32(value: int) -> bytes:
    return value.to_bytes(4, signed=True)


def int64(value: int) -> bytes:
    return value.to_bytes(8, signed=True)

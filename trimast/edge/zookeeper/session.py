"""Answers the requests of one ZooKeeper client, and remembers what it watches."""

from enum import IntEnum
from typing import Final

from trimast.edge.zookeeper import wire
from trimast.edge.zookeeper.nodes import Nodes
from trimast.edge.zookeeper.wire import BadRequest, RequestReader

WATCHES_MAX: Final = 100


class Request(IntEnum):
    CREATE = 1
    DELETE = 2
    EXISTS = 3
    GET_DATA = 4
    SET_DATA = 5
    GET_CHILDREN = 8
    SYNC = 9
    PING = 11
    GET_CHILDREN_2 = 12
    AUTHENTICATE = 100
    SET_WATCHES = 101
    CLOSE = -11


class Error(IntEnum):
    NONE = 0
    UNIMPLEMENTED = -6
    NO_NODE = -101
    NOT_READ_ONLY = -119


class Event(IntEnum):
    CREATED = 1
    DELETED = 2
    CHILDREN_CHANGED = 4


class Session:
    """A watch ends with its first event, as in ZooKeeper.

    Attributes:
        is_closed: the client has ended the session.
    """

    def __init__(self) -> None:
        self.is_closed = False
        self._nodes: dict[str, None] = {}
        """Paths of watched nodes, which may not exist yet."""
        self._parents: dict[str, None] = {}
        """Paths of nodes whose children are watched."""

    def answer(self, request: bytes, nodes: Nodes) -> list[bytes]:
        """Return the responses to a request, in order. Raises BadRequest."""
        reading = RequestReader(request)
        xid, kind = reading.int32(), reading.int32()
        error, body = Error.NONE, b""
        events: list[bytes] = []
        match kind:
            case Request.PING | Request.AUTHENTICATE:
                pass  # Everybody may read what is here.
            case Request.CLOSE:
                self.is_closed = True
            case Request.SYNC:
                body = wire.text(reading.text())
            case Request.SET_WATCHES:
                events = self._renew_watches(reading, nodes)
            case Request.EXISTS | Request.GET_DATA | Request.GET_CHILDREN | Request.GET_CHILDREN_2:
                error, body = self._read(Request(kind), reading, nodes)
            case Request.CREATE | Request.DELETE | Request.SET_DATA:
                error = Error.NOT_READ_ONLY
            case _:
                error = Error.UNIMPLEMENTED
        return [*events, wire.reply(xid, nodes.epoch, error, body)]

    def changed(self, before: Nodes, now: Nodes) -> list[bytes]:
        """Return the events for the watches that this change triggers."""
        events: dict[tuple[Event, str], None] = {}
        for path in list(self._nodes):
            if (path in before.data) != (path in now.data):
                del self._nodes[path]
                events[Event.CREATED if path in now.data else Event.DELETED, path] = None
        for path in list(self._parents):
            if path not in now.data or before.children(path) != now.children(path):
                del self._parents[path]
                kind = Event.CHILDREN_CHANGED if path in now.data else Event.DELETED
                events[kind, path] = None
        return [wire.event(kind, path) for kind, path in events]

    def _read(self, kind: Request, reading: RequestReader, nodes: Nodes) -> tuple[Error, bytes]:
        path, is_watched = reading.text(), reading.flag()
        is_there = path in nodes.data
        if is_watched and (is_there or kind is Request.EXISTS):
            is_of_children = kind in {Request.GET_CHILDREN, Request.GET_CHILDREN_2}
            self._watch(self._parents if is_of_children else self._nodes, path)
        if not is_there:
            return Error.NO_NODE, b""
        stat = wire.stat(nodes, path)
        match kind:
            case Request.EXISTS:
                return Error.NONE, stat
            case Request.GET_DATA:
                return Error.NONE, wire.buffer(nodes.data[path]) + stat
            case Request.GET_CHILDREN:
                return Error.NONE, wire.texts(nodes.children(path))
            case _:
                return Error.NONE, wire.texts(nodes.children(path)) + stat

    def _renew_watches(self, reading: RequestReader, nodes: Nodes) -> list[bytes]:
        """Restore the watches of a reconnected client, given the last epoch that it saw."""
        seen_epoch = reading.int64()
        of_nodes, of_missing, of_children = reading.texts(), reading.texts(), reading.texts()
        events: list[tuple[Event, str]] = []
        for path in of_nodes:
            if path in nodes.data:  # Then it has not changed: each leader has a node of its own.
                self._watch(self._nodes, path)
            else:
                events.append((Event.DELETED, path))
        for path in of_missing:
            if path in nodes.data:
                events.append((Event.CREATED, path))
            else:
                self._watch(self._nodes, path)
        for path in of_children:
            if path not in nodes.data:
                events.append((Event.DELETED, path))
            elif nodes.changed_at(path) > seen_epoch:
                events.append((Event.CHILDREN_CHANGED, path))
            else:
                self._watch(self._parents, path)
        return [wire.event(kind, path) for kind, path in events]

    def _watch(self, watched: dict[str, None], path: str) -> None:
        watched[path] = None
        if len(self._nodes) + len(self._parents) > WATCHES_MAX:
            raise BadRequest(f"more than {WATCHES_MAX} watches")

"""A read-only ZooKeeper server that tells Mesos clients which master leads."""

import asyncio
from enum import IntEnum
from random import Random
from typing import Final

import structlog
from prometheus_client import CollectorRegistry, Counter, Gauge

from trimast.auth.local_users import LocalUsers
from trimast.mesos.zookeeper import wire
from trimast.mesos.zookeeper.nodes import Nodes
from trimast.mesos.zookeeper.wire import BadRequest, RequestReader
from trimast.model.addresses import join_host_port
from trimast.net.errors import CannotListen, reason_of
from trimast.process.clock import monotonic_ms
from trimast.process.event_loop import Throttle, rest

log = structlog.get_logger()

SESSIONS_MAX: Final = 2_000
REQUEST_BYTES_MAX: Final = 16 * 1024
UNREAD_BYTES_MAX: Final = 64 * 1024
FIRST_REQUEST_MAX_S: Final = 10.0
TIMEOUT_MIN_MS: Final = 4_000
TIMEOUT_MAX_MS: Final = 40_000
"""A client chooses its session timeout within these limits."""
LOG_EVERY_MS: Final = 10_000
BATCH: Final = 50
"""How many clients are notified in one event loop iteration."""


class ZooKeeperServer:
    """A ZooKeeper server. Sessions own no nodes, so a client can resume its session at any master.

    Args:
        users: The local users who may connect over loopback.
        throttle: Shared with other streams.
    """

    def __init__(
        self,
        users: LocalUsers,
        throttle: Throttle,
        prometheus: CollectorRegistry | None = None,
        sessions_max: int = SESSIONS_MAX,
    ) -> None:
        self._sessions_max = sessions_max
        self._users = users
        self._throttle = throttle
        self._nodes = Nodes()
        self._is_open = False
        self._sessions: dict[asyncio.StreamWriter, Session] = {}
        self._logged_ms = -LOG_EVERY_MS
        self._random = Random()
        self._server: asyncio.Server | None = None
        gauge = Gauge(
            "trimast_master_zookeeper_sessions",
            "Clients of the ZooKeeper port, which look for the leading master.",
            registry=prometheus,
        )
        gauge.set_function(lambda: len(self._sessions))
        self._refused = Counter(
            "trimast_master_zookeeper_clients_refused",
            "Clients of the ZooKeeper port that were disconnected, by reason.",
            ["reason"],
            registry=prometheus,
        )
        for reason in ("limit", "request", "user"):
            self._refused.labels(reason)

    async def start(self, host: str, port: int) -> str:
        """Start listening and return the address, or raise CannotListen."""
        try:
            self._server = await asyncio.start_server(
                self._accept, host, port, limit=REQUEST_BYTES_MAX
            )
        except OSError as error:
            raise CannotListen("ZooKeeper clients", host, port, reason_of(error)) from error
        address = join_host_port(host, self._server.sockets[0].getsockname()[1])
        log.info("zookeeper_clients_served", address=address)
        return address

    def stop_listening(self) -> None:
        """Close the port, but keep the connected clients."""
        if self._server is not None:
            self._server.close()

    def stop(self) -> None:
        self.stop_listening()
        self.disconnect_all()

    async def publish(self, nodes: Nodes) -> None:
        """Serve these nodes from now on, and notify the clients that watch for the change."""
        before = self._nodes
        self._nodes = nodes
        self._is_open = True
        sessions = list(self._sessions.items())
        for start in range(0, len(sessions), BATCH):
            for writer, session in sessions[start : start + BATCH]:
                for event in session.changed(before, nodes):
                    writer.write(wire.message(event))
                if writer.transport.get_write_buffer_size() > UNREAD_BYTES_MAX:
                    writer.transport.abort()
            await rest()

    def disconnect_all(self) -> None:
        """Disconnect all clients, and refuse new ones until `publish`. They try other masters."""
        self._is_open = False
        for writer in list(self._sessions):
            writer.close()

    async def _accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        peer = writer.get_extra_info("peername")
        try:
            if self._users.refusal_on("zookeeper", writer.transport) is not None:
                self._refused.labels("user").inc()  # The refusal is already logged.
            elif len(self._sessions) >= self._sessions_max:
                self._refuse("limit", peer, f"{self._sessions_max} clients are connected already")
            elif self._is_open:
                await self._serve(reader, writer)
        except BadRequest as error:
            self._refuse("request", peer, str(error))
        except TimeoutError, ConnectionError, asyncio.IncompleteReadError:
            pass  # The client has disconnected, or tries another master.
        finally:
            self._sessions.pop(writer, None)
            writer.close()

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Serve one session.

        Raises:
            BadRequest, TimeoutError, ConnectionError, IncompleteReadError
        """
        session = self._sessions[writer] = Session()
        async with asyncio.timeout(FIRST_REQUEST_MAX_S):
            first = RequestReader(await _next_request(reader))
        _version = first.int32()
        seen_epoch = first.int64()
        wanted_ms = first.int32()
        session_id = first.int64() or self._random.randrange(1, 1 << 63)
        first.buffer()
        if seen_epoch > self._nodes.epoch:
            return  # Another master knows a later leader.
        timeout_ms = min(max(wanted_ms, TIMEOUT_MIN_MS), TIMEOUT_MAX_MS)
        knows_read_only = not first.is_over  # Older clients omit this flag.
        response = wire.connected(session_id, timeout_ms, knows_read_only=knows_read_only)
        writer.write(wire.message(response))
        while not session.is_closed:
            async with asyncio.timeout(timeout_ms / 1000):
                await writer.drain()
                request = await _next_request(reader)
            await self._throttle.acquire()
            for message in session.respond(request, self._nodes):
                writer.write(wire.message(message))

    def _refuse(self, reason: str, peer: object, message: str) -> None:
        """Count a refusal, and log it at most every ten seconds."""
        self._refused.labels(reason).inc()
        now_ms = monotonic_ms()
        if now_ms - self._logged_ms >= LOG_EVERY_MS:
            self._logged_ms = now_ms
            log.warning("zookeeper_client_refused", peer=peer, reason=message)


async def _next_request(reader: asyncio.StreamReader) -> bytes:
    """Read one request. Raises BadRequest, IncompleteReadError or ConnectionError."""
    size = int.from_bytes(await reader.readexactly(4), signed=True)
    if not 0 <= size <= REQUEST_BYTES_MAX:
        raise BadRequest(f"a request of {size} bytes; at most {REQUEST_BYTES_MAX} are allowed")
    return await reader.readexactly(size)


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
    """A client's session. As in ZooKeeper, each watch fires only once.

    Attributes:
        is_closed: The client has closed the session.
    """

    def __init__(self) -> None:
        self.is_closed = False
        self._nodes: dict[str, None] = {}
        """Paths of watched nodes, which may not exist yet."""
        self._parents: dict[str, None] = {}
        """Paths of nodes whose children are watched."""

    def respond(self, request: bytes, nodes: Nodes) -> list[bytes]:
        """Return the responses to a request, in order. Raises BadRequest."""
        reading = RequestReader(request)
        xid = reading.int32()
        kind = reading.int32()
        error = Error.NONE
        body = b""
        events: list[bytes] = []
        match kind:
            case Request.PING | Request.AUTHENTICATE:
                pass  # All nodes are world-readable.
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
                if path in now.data:
                    events[Event.CREATED, path] = None
                else:
                    events[Event.DELETED, path] = None
        for path in list(self._parents):
            if path not in now.data or before.children(path) != now.children(path):
                del self._parents[path]
                if path in now.data:
                    kind = Event.CHILDREN_CHANGED
                else:
                    kind = Event.DELETED
                events[kind, path] = None
        return [wire.event(kind, path) for kind, path in events]

    def _read(self, kind: Request, reading: RequestReader, nodes: Nodes) -> tuple[Error, bytes]:
        path = reading.text()
        is_watched = reading.flag()
        is_there = path in nodes.data
        if is_watched and (is_there or kind is Request.EXISTS):
            if kind in {Request.GET_CHILDREN, Request.GET_CHILDREN_2}:
                self._watch(self._parents, path)
            else:
                self._watch(self._nodes, path)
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
        data_watches = reading.texts()
        exist_watches = reading.texts()
        child_watches = reading.texts()
        events: list[tuple[Event, str]] = []
        for path in data_watches:
            # The node is unchanged, because each leader has a separate node.
            if path in nodes.data:
                self._watch(self._nodes, path)
            else:
                events.append((Event.DELETED, path))
        for path in exist_watches:
            if path in nodes.data:
                events.append((Event.CREATED, path))
            else:
                self._watch(self._nodes, path)
        for path in child_watches:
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

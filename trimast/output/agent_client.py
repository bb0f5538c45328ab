"""The blocking HTTP client of agents. It imports little, so that short commands start fast."""

import json
import time
from collections.abc import Callable, Generator, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from io import BytesIO
from threading import Lock
from typing import Any, Final, NamedTuple
from urllib.parse import quote, urlencode

from trimast.net.client.http_peer import HttpPeer, detail_in
from trimast.net.client.short_http import HttpResponse, ShortConnection
from trimast.output.errors import AgentUnreachable, ReadError
from trimast.output.protocol import (
    DELETED_HEADER,
    WHOLE,
    Attempts,
    File,
    FileHeader,
    FileQuery,
    Launch,
)

CONNECT_TIMEOUT_S: Final = 10.0
IDLE_MAX_S: Final = 15.0
IDLE_CONNECTIONS_MAX: Final = 128
LINE_BYTES_MAX: Final = 65_536
INSTANCES_PER_REQUEST: Final = 750
"""This bounds the length of the URL."""
_SENT_FIELDS: Final = frozenset(FileHeader._fields) - {"is_stored"}


class _IdleConnection(NamedTuple):
    peer: HttpPeer
    connection: ShortConnection
    expires_at_s: float


class ConnectionPool:
    """The idle connections of a caller that asks agents repeatedly. Threads may share a pool."""

    def __init__(self) -> None:
        self._lock = Lock()
        self._idle: list[_IdleConnection] = []
        self._capacity = IDLE_CONNECTIONS_MAX

    def take(self, peer: HttpPeer) -> ShortConnection | None:
        """Remove and return an open connection to this peer, if there is one."""
        with self._lock:
            self._evict()
            for idle in self._idle[::-1]:
                if idle.peer.address == peer.address and idle.peer.key == peer.key:
                    self._idle.remove(idle)
                    if not idle.connection.is_closed():
                        return idle.connection
                    idle.connection.close()
        return None

    def put(self, peer: HttpPeer, connection: ShortConnection) -> None:
        with self._lock:
            self._idle.append(_IdleConnection(peer, connection, time.monotonic() + IDLE_MAX_S))
            self._evict()

    def close(self) -> None:
        """Close the idle connections, and each busy connection when its request finishes."""
        with self._lock:
            self._capacity = 0
            self._evict()

    def _evict(self) -> None:
        now_s = time.monotonic()
        while len(self._idle) > self._capacity or (
            self._idle and self._idle[0].expires_at_s < now_s
        ):
            self._idle.pop(0).connection.close()


class StreamedResponse(NamedTuple):
    """A response whose body arrives in chunks, which raise AgentUnreachable if it is truncated."""

    status: int
    headers: Mapping[str, str]
    chunks: Iterator[bytes]


@dataclass(frozen=True, slots=True)
class AgentClient:
    """Sends requests to one agent. Paths must be URL-quoted, and all methods raise ReadError.

    Attributes:
        pool: Keeps connections for later requests. Without a pool, each request has its own.
        timeout_s: The timeout of each read from the connection.
        headers: Additional headers, with which a master names the user for whom it asks.
    """

    peer: HttpPeer
    pool: ConnectionPool | None = None
    timeout_s: float = 10.0
    headers: Mapping[str, str] = field(default_factory=dict)

    def request(
        self, method: str, path: str, body: bytes = b"", /, **query: object
    ) -> HttpResponse:
        """Return the response, whatever its status is."""
        with self._exchange(method, path, body, query) as response:
            return HttpResponse(response.status, response.headers, b"".join(response.chunks))

    def get(self, path: str, /, **query: object) -> HttpResponse:
        """Return a successful response."""
        with self.open(path, **query) as response:
            return HttpResponse(response.status, response.headers, b"".join(response.chunks))

    def get_json(self, path: str, /, **query: object) -> Any:
        """Return the decoded body of a successful response."""
        with self._connection_errors():
            return json.loads(self.get(path, **query).body)

    @contextmanager
    def open(self, path: str, /, **query: object) -> Iterator[StreamedResponse]:
        """Yield a successful response. A parameter that is None is omitted."""
        with self._exchange("GET", path, b"", query) as response:
            if response.status == 200:
                yield response
                return
            detail = detail_in(b"".join(response.chunks))
        message = f"the agent returned {response.status}: {detail:.2000}"
        if response.status in (400, 403, 404):
            raise ReadError(message, response.status)
        raise ReadError(message, 503, is_transient=True)

    def wait_for_output(self, launch: Launch, seen: str) -> str:
        """Return the version of a task's streams when it is not `seen`, or after a few seconds.

        The agent postpones the rotation of these streams.
        """
        document = self.get_json(f"/sandbox/{launch.in_url}/changes", seen=seen, hold=1)
        return str(document["version"])

    def read_files(
        self,
        sandboxes: Attempts | Launch,
        query: FileQuery,
        on_deleted: Callable[[str], object] = lambda _reason: None,
    ) -> Generator[File]:
        """Yield the matching files, and an end mark for each sandbox.

        Args:
            on_deleted: Receives the reason if the agent has deleted sandboxes of the job.
        """
        for path, selection in _plan_requests(sandboxes):
            with self.open(path, **selection, **_parameters_of(query)) as response:
                if reason := response.headers.get(DELETED_HEADER.lower()):
                    on_deleted(reason)
                with self._connection_errors():
                    yield from _Decoder(self.peer, response.chunks).decode(query)

    @contextmanager
    def _exchange(
        self, method: str, path: str, body: bytes, query: Mapping[str, object]
    ) -> Iterator[StreamedResponse]:
        given = {name: value for name, value in query.items() if value is not None}
        target = f"{path}?{urlencode(given, safe=',')}"
        with ExitStack() as cleanup:
            with self._connection_errors():
                connection = cleanup.enter_context(self._connect())
                connection.send(
                    method, target, body, timeout_s=self.timeout_s, headers=self.headers
                )
                status, headers = connection.receive_head()
            chunks = self._receive_body(connection)
            yield StreamedResponse(status, headers, chunks)
            if status == 401:  # A new connection presents the current certificate.
                return
            # The rest of a body would be mistaken for the next response.
            if self.pool is not None and next(chunks, None) is None:
                cleanup.pop_all()
                self.pool.put(self.peer, connection)

    def _connect(self) -> ShortConnection:
        if self.pool is not None and (connection := self.pool.take(self.peer)):
            return connection
        return self.peer.connect(min(self.timeout_s, CONNECT_TIMEOUT_S))

    def _receive_body(self, connection: ShortConnection) -> Iterator[bytes]:
        with self._connection_errors():
            yield from connection.receive_body()

    @contextmanager
    def _connection_errors(self) -> Iterator[None]:
        try:
            yield
        except (OSError, ValueError) as error:
            reason = str(error)
            if isinstance(error, ConnectionRefusedError):
                reason = "connection refused"
            raise AgentUnreachable(self.peer.address, reason) from error


def _plan_requests(sandboxes: Attempts | Launch) -> Iterator[tuple[str, dict[str, object]]]:
    """Yield the path and the parameters of each request that is needed for these sandboxes."""
    if isinstance(sandboxes, Launch):
        yield f"/sandbox/{sandboxes.in_url}/files", {"fence": sandboxes.fence}
        return
    path = f"/jobs/{quote(sandboxes.job, safe='')}/files"
    for begin in range(0, len(sandboxes.numbers) or 1, INSTANCES_PER_REQUEST):
        numbers = ",".join(map(str, sandboxes.numbers[begin : begin + INSTANCES_PER_REQUEST]))
        yield path, {"since": sandboxes.since, "attempt": sandboxes.attempt, "numbers": numbers}


def _parameters_of(query: FileQuery) -> dict[str, object]:
    parameters: dict[str, object] = {"pattern": query.pattern}
    if query.part != WHOLE:
        parameters |= query.part._asdict()
    if query.is_listing:
        parameters["list"] = 1
    if query.may_be_partial:
        parameters["partial"] = 1
    if query.is_result:
        parameters["result"] = 1
    if query.has_directories:
        parameters["directories"] = 1
    if query.holds:
        parameters["hold"] = 1
    return parameters


class _Decoder:
    """Splits the body of a response into entries and their contents."""

    def __init__(self, peer: HttpPeer, chunks: Iterator[bytes]) -> None:
        self._peer = peer
        self._chunks = chunks
        self._buffer = BytesIO()

    def decode(self, query: FileQuery) -> Iterator[File]:
        """Yield all files. Raises ValueError if an entry is malformed."""
        while line := self._read_line():
            try:
                fields = json.loads(line.decode())
                if not _SENT_FIELDS.issuperset(fields):  # The agent is of a later release.
                    fields = {name: fields[name] for name in _SENT_FIELDS.intersection(fields)}
                entry = FileHeader(**fields)
                begin, end = query.part.clip(entry.size, entry.dropped)
            except TypeError:
                raise ValueError("the response has a malformed entry") from None
            contents = self._read_exactly(0 if query.is_listing else end - begin)
            yield entry, contents
            # Skip what the caller has not read, since the next entry follows it.
            for _ in contents:
                pass

    def _read_line(self) -> bytes:
        line = self._buffer.readline()
        while not line.endswith(b"\n") and len(line) < LINE_BYTES_MAX and self._refill():
            line += self._buffer.readline()
        return line

    def _read_exactly(self, left: int) -> Iterator[bytes]:
        while left > 0:
            if data := self._buffer.read(left):
                left -= len(data)
                yield data
            elif not self._refill():
                raise AgentUnreachable(self._peer.address, "the response was truncated")

    def _refill(self) -> bool:
        chunk = next(self._chunks, b"")
        self._buffer = BytesIO(chunk)
        return bool(chunk)

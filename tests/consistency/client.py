"""A plain HTTP client that sends each attempt to any master, and retries as the guide says."""

import json
import time
import uuid
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from random import Random
from typing import Any, Final

from trimast.net.client.http_peer import HttpPeer
from trimast.net.client.short_http import HttpResponse, ShortConnection

PATIENCE_S: Final = 120.0
"""The time within which a cluster without faults must respond, even on a busy machine."""

_CONNECT_TIMEOUT_S: Final = 2.0
_RETRY_PAUSE_S: Final = 0.2
_POOL_SIZE: Final = 3
_CODES_WITHOUT_EFFECT: Final = ("no_leader", "overloaded")


class Unavailable(Exception):
    """A cluster without faults does not work, so the run cannot continue."""


@dataclass(frozen=True, slots=True)
class Request:
    """A request, whose body is sent as JSON unless it consists of bytes."""

    method: str
    path: str
    body: object = b""
    query: Mapping[str, object] = field(default_factory=dict)

    @property
    def is_submission(self) -> bool:
        return (self.method, self.path) == ("POST", "/v1/jobs")


@dataclass(slots=True)
class Outcome:
    """The result of all attempts of a request.

    Attributes:
        status, document: The final response. The status is None if there was none, or if the
            request was withdrawn or has expired.
        lost_attempts: The number of attempts that may have taken effect, or may still do so.
        attempts: The master and the result of each attempt, for people to read.
    """

    status: int | None = None
    document: Any = None
    lost_attempts: int = 0
    attempts: list[str] = field(default_factory=list)


@dataclass(slots=True)
class Client:
    """The connections of one thread.

    Attributes:
        has_request_ids: The masters accept an id with every change. Otherwise only a submission is
            retried after a lost response, and only once.
        timeouts_s: Each attempt draws one of these timeouts.
        is_behind_proxy: A connection stays open after a timeout, so the master cannot tell that
            nobody waits for its response.
    """

    peers: Mapping[str, HttpPeer]
    has_request_ids: bool = False
    timeouts_s: tuple[float, ...] = (5.0,)
    is_behind_proxy: bool = False
    random: Random = field(default_factory=Random)
    _log_index: str = ""
    _idle: dict[str, list[ShortConnection]] = field(default_factory=dict)
    _abandoned: list[ShortConnection] = field(default_factory=list)

    def fill_pool(self) -> None:
        """Connect in advance: a paused master gets requests only after a finished handshake."""
        for master, peer in self.peers.items():
            idle = self._idle.setdefault(master, [])
            with suppress(OSError):
                while len(idle) < _POOL_SIZE:
                    idle.append(peer.connect(_CONNECT_TIMEOUT_S))

    def close(self) -> None:
        for connections in (self._abandoned, *self._idle.values()):
            while connections:
                connections.pop().close()

    def call(self, request: Request, within_s: float) -> Outcome:
        """Send a request until it has a final response. No attempt begins after `within_s`."""
        deadline_s = time.monotonic() + within_s
        target, headers = self._identify(request)
        outcome = Outcome()
        masters = self.random.sample(sorted(self.peers), len(self.peers))
        while time.monotonic() < deadline_s and self._can_retry(request, outcome):
            if outcome.attempts:
                time.sleep(_RETRY_PAUSE_S)
            if request.method != "GET" and outcome.lost_attempts >= 2:
                headers["Trimast-Request-Withdraw"] = "true"
            master = masters[len(outcome.attempts) % len(masters)]
            timeout_s = self.random.choice(self.timeouts_s)
            try:
                connection = self._connect(master, timeout_s)
            except OSError:
                outcome.attempts.append(f"{master} unreachable")
                continue
            try:
                body = _encode(request.body)
                connection.send(request.method, target, body, timeout_s=timeout_s, headers=headers)
                response = connection.receive()
            except OSError as error:
                self._abandon(connection)
                outcome.attempts.append(f"{master} {type(error).__name__}")
                outcome.lost_attempts += 1
                continue
            self._idle[master].append(connection)
            self._log_index = response.headers.get("trimast-log-index", self._log_index)
            document = _decode(response)
            code = document.get("code", "")
            outcome.attempts.append(f"{master} {code or response.status}")
            if code == "request_withdrawn":
                outcome.lost_attempts = 0
                break
            if code == "request_expired":
                break
            if response.status not in (429, 503):
                outcome.status = response.status
                outcome.document = document
                break
            if code not in _CODES_WITHOUT_EFFECT:
                outcome.lost_attempts += 1
        return outcome

    def insist(self, request: Request, within_s: float = PATIENCE_S) -> Outcome:
        """Like `call`, for a request that does no harm if it takes effect twice."""
        deadline_s = time.monotonic() + within_s
        while True:
            outcome = self.call(request, max(_RETRY_PAUSE_S, deadline_s - time.monotonic()))
            if outcome.status is not None or time.monotonic() >= deadline_s:
                return outcome
            time.sleep(_RETRY_PAUSE_S)

    def fetch(self, path: str) -> Any:
        """Return a document from a cluster without faults, or raise Unavailable."""
        outcome = self.insist(Request("GET", path))
        if outcome.status != 200:
            raise Unavailable(f"GET {path} fails without any fault: {outcome.attempts[-5:]}")
        return outcome.document

    def _identify(self, request: Request) -> tuple[str, dict[str, str]]:
        """Return the URL and the headers that all attempts of a request share."""
        request_id = uuid.uuid4().hex
        headers = {"Accept": "application/json"}
        if request.method != "GET":
            headers["Trimast-Request-Id"] = request_id
            if self._log_index:
                headers["Trimast-Request-Since"] = self._log_index
        parameters = [f"{name}={value}" for name, value in request.query.items()]
        if request.is_submission and not self.has_request_ids:
            parameters.append(f"request_id={request_id}")
        target = request.path
        if parameters:
            target += "?" + "&".join(parameters)
        return target, headers

    def _can_retry(self, request: Request, outcome: Outcome) -> bool:
        if request.method == "GET" or self.has_request_ids:
            return True
        if request.is_submission:
            return outcome.lost_attempts <= 1
        return outcome.lost_attempts == 0

    def _connect(self, master: str, timeout_s: float) -> ShortConnection:
        idle = self._idle.setdefault(master, [])
        while idle:
            connection = idle.pop(0)
            if not connection.is_closed():
                return connection
            connection.close()
        return self.peers[master].connect(min(timeout_s, _CONNECT_TIMEOUT_S))

    def _abandon(self, connection: ShortConnection) -> None:
        if self.is_behind_proxy:
            self._abandoned.append(connection)
        else:
            connection.close()


def _encode(body: object) -> bytes:
    if isinstance(body, bytes):
        return body
    return json.dumps(body).encode()


def _decode(response: HttpResponse) -> Any:
    try:
        return json.loads(response.body)
    except ValueError:
        return {"error": response.body.decode(errors="replace")}

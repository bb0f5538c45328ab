"""One of the two clusters that are compared: sends it requests, and records its responses."""

import http.client
import json
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, Final

TIMEOUT_S: Final = 30.0
STORY_S_MAX: Final = 120.0
"""Heartbeats would keep a reader waiting forever for an event that does not come."""
POLL_S: Final = 0.1
JSON: Final = "application/json"


@dataclass(frozen=True, slots=True)
class Response:
    status: int
    headers: Mapping[str, str]
    body: bytes

    @property
    def document(self) -> Any:
        """The JSON of the body, otherwise its text."""
        try:
            return json.loads(self.body)
        except ValueError:
            return self.body.decode("utf-8", "replace")


class Stream:
    """The records of a streamed response."""

    def __init__(self, response: http.client.HTTPResponse) -> None:
        self.response = response
        self.seen: list[dict[str, Any]] = []
        self._deadline_s = time.monotonic() + STORY_S_MAX

    def __iter__(self) -> Iterator[dict[str, Any]]:
        while length := self.response.readline():
            event = json.loads(self.response.read(int(length)))
            self.seen.append(event)
            assert time.monotonic() < self._deadline_s, self.seen[-20:]
            yield event

    def until(self, kind: str) -> dict[str, Any]:
        return next(event for event in self if event["type"] == kind)


@dataclass(slots=True)
class Side:
    """A cluster under comparison, with its recorded responses.

    Attributes:
        master, agent: `host:port`.
        responses: the response to each step.
        events: by who got them, and by type.
    """

    master: str
    agent: str
    kill_agent: Callable[[], None]
    responses: dict[str, Response] = field(default_factory=dict)
    events: dict[str, list[Any]] = field(default_factory=dict)
    _opened: list[http.client.HTTPResponse | http.client.HTTPConnection] = field(
        default_factory=list
    )

    def ask(
        self, address: str, path: str, body: object = None, method: str = "", **headers: str
    ) -> Response:
        """Send an HTTP request and return the response.

        Args:
            body: a text is sent as it is, anything else as JSON.
            headers: `_` in their names stands for `-`.
        """
        connection = http.client.HTTPConnection(address, timeout=TIMEOUT_S)
        response = _send(connection, path, body, method, headers)
        answer = Response(response.status, dict(response.getheaders()), response.read())
        connection.close()
        return answer

    def subscribe(self, address: str, path: str, body: object) -> Stream:
        """The stream stays open until `close`."""
        connection = http.client.HTTPConnection(address, timeout=TIMEOUT_S)
        response = _send(connection, path, body, "", {})
        self._opened += [response, connection]
        return Stream(response)

    def close(self) -> None:
        for opened in self._opened:
            opened.close()

    def note(self, step: str, response: Response) -> None:
        assert step not in self.responses, step
        self.responses[step] = response

    def note_events(self, who: str, events: list[dict[str, Any]]) -> None:
        for event in events:
            self.events.setdefault(f"{who}: {event['type']}", []).append(event)

    def wait(self, path: str, is_true: Callable[[Any], bool], address: str = "") -> None:
        """Until it is true of a page. Mesos does much of its work once a second."""
        address = address or (self.agent if path.startswith("/slave(1)") else self.master)
        deadline_s = time.monotonic() + TIMEOUT_S
        while not is_true(page := self.ask(address, path).document):
            assert time.monotonic() < deadline_s, (path, page)
            time.sleep(POLL_S)


def _send(
    connection: http.client.HTTPConnection,
    path: str,
    body: object,
    method: str,
    headers: Mapping[str, str],
) -> http.client.HTTPResponse:
    named = {name.replace("_", "-"): value for name, value in headers.items()}
    data = body if isinstance(body, str) or body is None else json.dumps(body)
    if data is not None:
        named = {"Content-Type": JSON, "Accept": JSON} | named
    connection.request(method or ("GET" if data is None else "POST"), path, data, named)
    return connection.getresponse()

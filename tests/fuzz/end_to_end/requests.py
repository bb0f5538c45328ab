"""Requests as they are sent, each with the location of its malformed value."""

from collections import deque
from dataclasses import dataclass, field
from enum import StrEnum


class Port(StrEnum):
    LEADER = "leader"
    FOLLOWER = "follower"
    AGENT = "agent"


@dataclass(frozen=True, slots=True)
class Change:
    """One malformed value in a valid request.

    Attributes:
        place: path of the field.
        oddity: name of the value.
    """

    place: str
    oddity: str

    def __str__(self) -> str:
        return f"{self.place} is {self.oddity}"


UNCHANGED = Change("everything", "valid")
UNCHANGED_IN = 20
"""One of so many requests is left valid."""


@dataclass(frozen=True, slots=True, kw_only=True)
class HttpRequest:
    """An HTTP request with a malformed value.

    Attributes:
        call: its name before the change.
        target: path and query, encoded.
    """

    call: str
    change: Change
    to: Port = Port.LEADER
    method: str
    target: str
    body: bytes = b""
    headers: dict[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class GrpcRequest:
    """A gRPC request with a malformed value.

    Attributes:
        method: such as "/trimast.v1.Jobs/Submit".
        messages: one, or all of a stream.
    """

    call: str
    change: Change
    to: Port = Port.LEADER
    method: str
    messages: tuple[bytes, ...]
    sends_stream: bool
    has_response_stream: bool


Request = HttpRequest | GrpcRequest


@dataclass(frozen=True, slots=True)
class KnownIds:
    """Names of what exists in the cluster, for requests that are about it.

    Attributes:
        framework_id, stream_id: of a framework that is subscribed.
        task_id: of a task of this framework that runs.
        job: a service that runs.
        offers: open offers. Most are accepted, so each is used once.
    """

    agent_id: str = "agent"
    framework_id: str = "framework"
    stream_id: str = "stream"
    task_id: str = "task"
    job: str = "job"
    offers: deque[str] = field(default_factory=deque)

    def offer_id(self) -> str:
        return self.offers.popleft() if self.offers else "none"

"""A leader's stream, and a driver, in memory."""

import asyncio
from collections.abc import AsyncIterator
from typing import Any

from trimast.mesos.proxy.framework import ClientGone
from trimast.mesos.proxy.leader_stream import CallRefused, StreamLost
from trimast.protos.mesos.v1.scheduler.scheduler_pb2 import Call, Event


class FakeStream:
    """A stream to a leader that records calls, and can lose or refuse them.

    Attributes:
        received: The received calls, in order.
        loses: The leader dies when it has this call, before its response.
        refuses: The type of the calls that the leader refuses.
    """

    def __init__(self, loses: int | None = None) -> None:
        self.received: asyncio.Queue[Call] = asyncio.Queue()
        self.loses = loses
        self.refuses: int | None = None
        self._events: asyncio.Queue[Event | None] = asyncio.Queue()

    def put(self, event: Event) -> None:
        self._events.put_nowait(event)

    def close(self) -> None:
        self._events.put_nowait(None)

    async def events(self) -> AsyncIterator[Event]:
        while (event := await self._events.get()) is not None:
            yield event
        raise StreamLost("closed")

    async def send(self, call: Call) -> int:
        self.received.put_nowait(call)
        if call.type == self.loses:
            raise StreamLost("the leader died")
        if call.type == self.refuses:
            raise CallRefused(400, "invalid")
        return 202


class FakeDriver:
    def __init__(self) -> None:
        self.name = "scheduler-1"
        self.is_gone = False
        self.told: asyncio.Queue[Event] = asyncio.Queue()

    async def send_event(self, event: Event) -> None:
        if self.is_gone:
            raise ClientGone("refused")
        self.told.put_nowait(event)


def as_any(fake: object) -> Any:
    """Hide the type of a fake, so that mypy accepts it in place of the real object."""
    return fake

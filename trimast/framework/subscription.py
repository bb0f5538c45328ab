"""One stream to one leader, which is closed if heartbeats are missed."""

import asyncio
from collections import deque
from collections.abc import AsyncGenerator
from dataclasses import dataclass
from typing import Final

import grpc.aio

from trimast.framework.settings import DriverSettings
from trimast.net.grpc.failover import Failure, Heartbeats, failure_of
from trimast.net.grpc.messages import in_batches
from trimast.protos.mesos.v1.scheduler.scheduler_pb2 import Call, Event
from trimast.protos.trimast.v1 import scheduler_link_pb2_grpc
from trimast.protos.trimast.v1.scheduler_link_pb2 import Calls, Events, StateCheck

# The status codes with which a leader rejects a framework permanently.
REFUSING_CODES: Final = frozenset(
    {
        grpc.StatusCode.INTERNAL,
        grpc.StatusCode.INVALID_ARGUMENT,
        grpc.StatusCode.PERMISSION_DENIED,
        grpc.StatusCode.UNAUTHENTICATED,
        grpc.StatusCode.UNIMPLEMENTED,
    }
)


@dataclass(frozen=True, slots=True)
class StreamEnd:
    """Why a stream closed.

    Attributes:
        closed: The leader closed the stream without an error.
        refused: The leader rejected the framework permanently.
        lost: The leader or the connection failed.
    """

    detail: str
    closed: bool = False
    refused: bool = False
    lost: bool = False


@dataclass(frozen=True, slots=True)
class ChecksConfirmed:
    """The leader has responded to these state checks."""

    numbers: tuple[int, ...]


class Subscription:
    """A bidirectional stream of calls and events.

    Args:
        number: The position of this stream among those of the driver, from 1.
        subscribe: The first call.

    Attributes:
        heartbeats: Tracks the heartbeats of the leader.
    """

    def __init__(
        self, number: int, channel: grpc.aio.Channel, subscribe: Call, settings: DriverSettings
    ) -> None:
        self.number = number
        self.end: StreamEnd | None = None
        self._settings = settings
        self._has_confirmed = False
        self.heartbeats = Heartbeats(settings.first_event_timeout_ms / 1000)
        self._stream = scheduler_link_pb2_grpc.SchedulerLinkStub(channel).SubscribeBatched()
        self._unsent: deque[Call] = deque([subscribe])
        self._checks: deque[StateCheck] = deque()
        self._has_unsent = asyncio.Event()
        self._is_all_sent = asyncio.Event()
        self._has_ended = asyncio.Event()
        self._has_unsent.set()

    @property
    def unsent(self) -> tuple[Call, ...]:
        return tuple(self._unsent)

    @property
    def has_settled(self) -> bool:
        """Whether the leader has handled the calls that are retried with each new leader.

        The leader confirms a state check after them.
        """
        return self._has_confirmed

    def send(self, call: Call) -> None:
        """Queue a call, and close the stream if too many are queued."""
        self._unsent.append(call)
        self._has_unsent.set()
        self._is_all_sent.clear()
        if len(self._unsent) > self._settings.calls_waiting_max:
            self._finish(StreamEnd("the leader is not reading calls"))

    def check(self, check: StateCheck) -> None:
        """Queue a state check, which is sent after the queued calls."""
        self._checks.append(check)
        self._has_unsent.set()
        self._is_all_sent.clear()

    def close(self, detail: str = "closed by this side") -> None:
        self._finish(StreamEnd(detail))

    async def all_sent(self) -> None:
        """Wait until all calls are sent or the stream has closed."""
        await self._is_all_sent.wait()

    async def ended(self) -> None:
        await self._has_ended.wait()

    async def events(self) -> AsyncGenerator[Event | ChecksConfirmed]:
        """Yield all events except heartbeats, until the stream closes."""
        writer = asyncio.create_task(self._write())
        idle_timeout_s = self._settings.first_event_timeout_ms / 1000
        try:
            while self.end is None:
                events = await self._read(idle_timeout_s)
                if events is None:
                    return
                for event in events.events:
                    if event.type == Event.SUBSCRIBED:
                        interval_s = event.subscribed.heartbeat_interval_seconds or 15.0
                        idle_timeout_s = max(1.0, interval_s * self._settings.missed_heartbeats_max)
                        self.heartbeats.received(interval_s)
                    if event.type != Event.HEARTBEAT:
                        yield event
                if events.confirmed_checks:
                    self._has_confirmed = True
                    yield ChecksConfirmed(tuple(events.confirmed_checks))
        finally:
            self.close()
            writer.cancel()
            await asyncio.wait([writer])

    async def _read(self, idle_timeout_s: float) -> Events | None:
        """Return the next events, or None if the stream has closed; `end` has the reason."""
        try:
            async with asyncio.timeout(idle_timeout_s):
                events = await self._stream.read()
        except TimeoutError:
            self._finish(StreamEnd(f"no heartbeat for {idle_timeout_s:.1f} s"))
        except asyncio.CancelledError:
            # Either `_finish` cancelled the stream, or the reading task was cancelled.
            task = asyncio.current_task()
            if self.end is None or (task is not None and task.cancelling()):
                raise
        except grpc.aio.AioRpcError as error:
            lost = failure_of(error) is Failure.LOST
            refused = error.code() in REFUSING_CODES and not lost
            detail = f"{error.code().name}: {error.details()}"
            if refused and error.details():
                detail = str(error.details())
            self._finish(StreamEnd(detail, refused=refused, lost=lost))
        else:
            if isinstance(events, Events):
                self.heartbeats.received()
                return events
            self._finish(StreamEnd("the leader closed the stream", closed=True))
        return None

    async def _write(self) -> None:
        try:
            while True:
                await self._has_unsent.wait()
                # Checked after each write, since calls may have been added meanwhile.
                while self._unsent or self._checks:
                    if not self._unsent:
                        await self._stream.write(Calls(checks=[self._checks.popleft()]))
                        continue
                    batch = next(in_batches(self._unsent))
                    await self._stream.write(Calls(calls=batch))
                    # Calls leave the queue only now, so `unsent` has them if the write fails.
                    for _ in batch:
                        self._unsent.popleft()
                self._has_unsent.clear()
                self._is_all_sent.set()
        except grpc.aio.AioRpcError, asyncio.InvalidStateError:
            return  # The reader reports the reason.

    def _finish(self, end: StreamEnd) -> None:
        if self.end is not None:
            return
        self.end = end
        self._has_ended.set()
        self._is_all_sent.set()
        self._stream.cancel()

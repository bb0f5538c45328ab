"""Keeps a framework subscribed across failovers, without its client noticing them.

Many clients do not survive a failover: libmesos drivers never reregister after losing a master with
a fixed address, and pymesos gives up when a call fails.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final, Protocol

import structlog

from trimast.mesos.codecs.frameworks import framework_info_from_proto
from trimast.mesos.protocol_messages import is_framework_removed
from trimast.mesos.proxy.calls import CallQueue, CallResponse
from trimast.mesos.proxy.leader_stream import CallRefused, LeaderStream, StreamLost
from trimast.protos.mesos.v1.mesos_pb2 import FrameworkInfo
from trimast.protos.mesos.v1.scheduler.scheduler_pb2 import Call, Event

log = structlog.get_logger()

RETRY_S: Final = 0.2


class ClientGone(Exception):
    """The client has exited or does not respond."""


class Client(Protocol):
    """The framework's end of the connection.

    Attributes:
        name: The name of the client in logs.
    """

    name: str

    async def send_event(self, event: Event) -> None:
        """Send an event to the client. Raises ClientGone."""


class Framework:
    """Relays calls and events between a client and the current leader.

    Args:
        subscribe: The first call of the client.
        connect: Subscribes to the leader. Raises StreamLost or CallRefused.
    """

    def __init__(
        self,
        subscribe: Call,
        client: Client,
        connect: Callable[[Call], Awaitable[LeaderStream]],
    ) -> None:
        self._subscribe = subscribe
        self._client = client
        self._connect = connect
        self._calls = CallQueue(lambda call: update_subscription(subscribe.subscribe, call))
        self._stream: LeaderStream | None = None
        self._offers: dict[str, None] = {}
        """The ids of the offers that the client holds."""
        self._is_registered = False
        self._is_client_gone = False
        self._is_finished = False
        self._is_removed = False

    def submit(self, call: Call) -> asyncio.Future[CallResponse]:
        """Send a call to the leader, now or after a failover."""
        for offer_id in (*call.accept.offer_ids, *call.decline.offer_ids):
            self._offers.pop(offer_id.value, None)
        return self._calls.put(call)

    def register_again(self, call: Call) -> None:
        """Handle a repeated SUBSCRIBE. Without a framework id, it is only a retry."""
        if self._is_registered and call.HasField("framework_id"):
            self._is_registered = False
            if self._stream is not None:
                self._stream.close()

    def suppress(self) -> None:
        """Stop offers to the framework."""
        self._calls.put(Call(type=Call.SUPPRESS, framework_id=self._subscribe.framework_id))

    async def run(self, stream: LeaderStream | None = None) -> None:
        """Relay until the framework is removed or its client disconnects.

        Args:
            stream: The first stream, if the framework is already subscribed.
        """
        while not self._is_finished:
            try:
                await self._serve(stream or await self._connect(self._subscribe))
            except StreamLost as lost:
                stream = None
                if self._calls.has_ended:
                    break  # The leader has removed the framework.
                if not self._calls.is_tearing_down:
                    log.info("leader_lost", reason=str(lost))
                await asyncio.sleep(RETRY_S)
            except CallRefused as refused:
                self._is_finished = True
                error = Event(type=Event.ERROR)
                error.error.message = str(refused)
                await self._send_event(error)
        self._calls.close(is_removed=self._is_removed or self._calls.has_ended)

    async def _serve(self, stream: LeaderStream) -> None:
        """Relay the events of one stream. Raises StreamLost."""
        self._stream = stream
        sending: asyncio.Task[None] | None = None
        try:
            async for event in stream.events():
                if event.type == Event.SUBSCRIBED:
                    await self._on_subscribed(event)
                    framework_id = event.subscribed.framework_id
                    sending = asyncio.create_task(self._calls.send(stream, framework_id))
                elif event.type != Event.UPDATE or not self._calls.is_missing(event.update.status):
                    await self._send_event(event)
                if event.type == Event.ERROR or (self._is_client_gone and not self._calls):
                    self._is_finished = True
                    return
        finally:
            stream.close()
            if sending is not None:
                sending.cancel()
                await asyncio.wait([sending])

    async def _on_subscribed(self, event: Event) -> None:
        for offer_id in list(self._offers):  # The new leader offers the same resources again.
            rescind = Event(type=Event.RESCIND)
            rescind.rescind.offer_id.value = offer_id
            await self._send_event(rescind)
        if self._is_registered:
            leader = event.subscribed.master_info
            log.info("subscribed_again", leader=f"{leader.hostname}:{leader.port}")
            return
        self._is_registered = True
        self._subscribe.framework_id.CopyFrom(event.subscribed.framework_id)
        self._subscribe.subscribe.framework_info.id.CopyFrom(event.subscribed.framework_id)
        await self._send_event(event)

    async def _send_event(self, event: Event) -> None:
        if event.type == Event.ERROR and is_framework_removed(event.error.message):
            self._is_removed = True
            if self._calls.is_tearing_down:
                return  # It only confirms what the client has asked for.
        for offer in event.offers.offers:
            self._offers[offer.id.value] = None
        if event.type == Event.RESCIND:
            self._offers.pop(event.rescind.offer_id.value, None)
        if not self._is_client_gone:
            try:
                await self._client.send_event(event)
            except ClientGone as gone:
                log.info("client_gone", client=self._client.name, reason=str(gone))
                self._is_client_gone = True


def update_subscription(subscribe: Call.Subscribe, call: Call) -> None:
    """Apply a call to the stored subscription, as the leader has applied it.

    The client does not notice failovers, so it does not tell the next leader which roles it wants
    offers for.
    """
    if call.type == Call.UPDATE_FRAMEWORK:
        subscribe.framework_info.CopyFrom(call.update_framework.framework_info)
        subscribe.suppressed_roles[:] = call.update_framework.suppressed_roles
    elif call.type == Call.SUPPRESS:
        named = _affected_roles(subscribe.framework_info, {*call.suppress.roles})
        subscribe.suppressed_roles[:] = sorted({*subscribe.suppressed_roles} | named)
    elif call.type == Call.REVIVE:
        named = _affected_roles(subscribe.framework_info, {*call.revive.roles})
        subscribe.suppressed_roles[:] = sorted({*subscribe.suppressed_roles} - named)


def _affected_roles(info: FrameworkInfo, named: set[str]) -> set[str]:
    """Return the roles that a call affects: all by default, none if it names a foreign role."""
    subscribed = {*framework_info_from_proto(info).roles}
    if not named.issubset(subscribed):
        return set()
    return named or subscribed

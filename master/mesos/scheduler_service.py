"""The gRPC service for frameworks. Each has one stream that carries calls in and events out."""

from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing
from typing import Any

import grpc.aio
from msgspec import Struct

from trimast.auth.principal import current_principal
from trimast.master.auth.permissions import attach_owner, record_if_refused
from trimast.master.leader.effects import CloseFrameworkStream, ConfirmStates
from trimast.master.leader.events import FrameworkDisconnected, FrameworkSubscribed, LeaderEvent
from trimast.master.leader.presence import StreamId
from trimast.master.mesos.call_permissions import check_framework, record_refused_call
from trimast.master.mesos.master_info import master_info
from trimast.master.mesos.scheduler_codec import (
    StreamEffect,
    error_event,
    event_from_call,
    event_from_check,
    event_from_effect,
)
from trimast.master.server.leader_check import LeaderCheck
from trimast.master.server.leadership import ActiveLeader
from trimast.master.server.streams import IdleStreams, Streams
from trimast.net.grpc.messages import BadMessage, check_text, in_batches
from trimast.net.server.large_input import read_input, size_of
from trimast.protos.mesos.v1 import mesos_pb2
from trimast.protos.mesos.v1.scheduler import scheduler_pb2
from trimast.protos.trimast.v1 import scheduler_link_pb2, scheduler_link_pb2_grpc

_Context = grpc.aio.ServicerContext[Any, Any]
_Request = scheduler_pb2.Call | scheduler_link_pb2.StateCheck


class SchedulerService(scheduler_link_pb2_grpc.SchedulerLinkServicer):
    def __init__(
        self,
        leader_check: LeaderCheck,
        streams: Streams[StreamEffect],
        count: Callable[[str, str], None],
        idle_streams: IdleStreams,
    ) -> None:
        self._idle_streams = idle_streams
        self._leader_check = leader_check
        self._streams = streams
        self._count = count

    async def Subscribe(  # noqa: N802 - gRPC's name
        self, request_iterator: AsyncIterator[scheduler_pb2.Call], context: _Context
    ) -> AsyncIterator[scheduler_pb2.Event]:
        exchange = self._exchange(request_iterator, context)
        async with aclosing(exchange) as batches:
            async for output in batches:
                for event in output.events:
                    yield event

    async def SubscribeBatched(  # noqa: N802 - gRPC's name
        self, request_iterator: AsyncIterator[scheduler_link_pb2.Calls], context: _Context
    ) -> AsyncIterator[scheduler_link_pb2.Events]:
        exchange = self._exchange(_each_call(request_iterator), context)
        async with aclosing(exchange) as batches:
            async for output in batches:
                for events in in_batches(output.events):
                    yield scheduler_link_pb2.Events(events=events)
                if output.confirmed_checks:
                    yield scheduler_link_pb2.Events(confirmed_checks=output.confirmed_checks)

    async def _exchange(
        self,
        requests: AsyncIterator[_Request],
        context: _Context,
    ) -> AsyncGenerator[_Output]:
        leader = await self._leader_check.leader_or_redirect(context)
        stream_id = StreamId(self._streams.new_number())
        receiver = _Receiver(leader, stream_id, self._count)
        exchange = self._leader_check.exchange(
            streams=self._streams,
            number=stream_id,
            leader=leader,
            requests=self._idle_streams.with_deadline(requests),
            on_request=receiver.receive,
            context=context,
        )
        own_info = master_info(self._leader_check.directory)
        heartbeat_s = leader.state.settings.heartbeat_ms / 1000
        try:
            async with aclosing(exchange) as batches:
                async for batch in batches:
                    yield _output_of(batch, heartbeat_s, own_info)
        finally:
            leader.submit(FrameworkDisconnected(stream_id))


async def _each_call(requests: AsyncIterator[scheduler_link_pb2.Calls]) -> AsyncIterator[_Request]:
    """Yield calls one by one, so that other streams are served in between."""
    async for calls in requests:
        for call in calls.calls:
            yield call
        for check in calls.checks:
            yield check


def _event_of(request: _Request, stream_id: StreamId) -> LeaderEvent | None:
    """Convert a request to an event, or None if it has no effect. Raise BadMessage if invalid."""
    if isinstance(request, scheduler_link_pb2.StateCheck):
        return event_from_check(stream_id, request)
    check_text(request)
    check_framework(current_principal(), request)
    return attach_owner(event_from_call(stream_id, request))


class _Output(Struct, frozen=True):
    events: list[scheduler_pb2.Event]
    confirmed_checks: list[int]


def _output_of(
    batch: list[StreamEffect], heartbeat_s: float, own_info: mesos_pb2.MasterInfo
) -> _Output:
    output = _Output([], [])
    for effect in batch:
        if isinstance(effect, ConfirmStates):
            output.confirmed_checks.append(effect.number)
        elif not isinstance(effect, CloseFrameworkStream):
            output.events.append(
                event_from_effect(effect, heartbeat_s=heartbeat_s, master=own_info)
            )
        elif effect.error:
            record_if_refused(effect)
            output.events.append(error_event(effect.error))
    return output


class _Receiver:
    """A receiver that requires a framework to subscribe first, and only once."""

    def __init__(
        self, leader: ActiveLeader, stream_id: StreamId, count: Callable[[str, str], None]
    ) -> None:
        self._leader = leader
        self._stream_id = stream_id
        self._count = count
        self._has_subscribed = False

    async def receive(self, call: _Request) -> None:
        event = await read_input(size_of(call), _event_of, call, self._stream_id)
        is_subscribe = isinstance(event, FrameworkSubscribed)
        if not is_subscribe and not self._has_subscribed:
            raise BadMessage("Framework is not subscribed: the first call is SUBSCRIBE")
        if is_subscribe and self._has_subscribed:
            raise BadMessage("Framework is subscribed already on this stream")
        self._has_subscribed = True
        if isinstance(call, scheduler_pb2.Call):
            if not is_subscribe and call.framework_id.value:
                self._check_framework(call)
            self._count("scheduler", scheduler_pb2.Call.Type.Name(call.type))
        if event is not None:
            self._leader.submit(event)

    def _check_framework(self, call: scheduler_pb2.Call) -> None:
        framework_id = call.framework_id.value
        stream = self._leader.state.frameworks.streams.get(self._stream_id)
        if stream is not None and stream.framework_id != framework_id:
            error = f"Framework cannot be found: {framework_id} is not on this stream"
            record_refused_call(call, error)
            raise BadMessage(error)

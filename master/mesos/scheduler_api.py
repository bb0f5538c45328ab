"""Serves the v1 scheduler API of Mesos: a stream of events, and calls as separate requests.

Clients depend on the order of the checks and on their messages, so both are the same as in Mesos.
"""

import uuid
from collections.abc import Callable
from contextlib import aclosing

import structlog
from aiohttp import web
from msgspec.structs import replace

from trimast.auth.principal import current_principal
from trimast.master.auth.basic_auth import request_principal
from trimast.master.auth.interceptor import Caller, CallLimits
from trimast.master.auth.permissions import attach_owner, record_if_refused
from trimast.master.leader.effects import CloseFrameworkStream, ConfirmStates
from trimast.master.leader.events import (
    FrameworkDisconnected,
    FrameworkUpdateRequested,
    KillRequested,
    LeaderEvent,
    OffersAccepted,
    TeardownRequested,
)
from trimast.master.leader.presence import StreamId
from trimast.master.mesos.call_permissions import check_framework, record_refused_call
from trimast.master.mesos.forwarder import CallForwarder, hang_up, refuse_if_gone
from trimast.master.mesos.live_stream import LiveStream
from trimast.master.mesos.master_info import master_info
from trimast.master.mesos.redirects import Redirect, confirmed_leader, leader_or_redirect
from trimast.master.mesos.scheduler_codec import (
    StreamEffect,
    error_event,
    event_from_call,
    event_from_effect,
)
from trimast.master.server.grpc_status import mesos_status_of
from trimast.master.server.leader_check import LeaderCheck
from trimast.master.server.leadership import ActiveLeader
from trimast.master.server.operator_requests import LeadershipLost, OperatorRequests
from trimast.master.server.streams import SlowReader, Streams
from trimast.master.views.frameworks.executors_of import executors_of
from trimast.mesos.calls import Refusal, accepted_type, read_call
from trimast.mesos.facts import MASTER, SCHEDULER_PATH, STREAM_ID
from trimast.mesos.legacy_routes import add_endpoint
from trimast.mesos.listings import fit_attributes
from trimast.mesos.resource_formats import fit_resources
from trimast.model.identity import IdentityKind
from trimast.model.ids import AgentId, FrameworkId
from trimast.model.refusal import RefusalReason, Refused
from trimast.net.grpc.messages import BadMessage
from trimast.net.server.large_input import read_input, size_of
from trimast.process.event_loop import Throttle
from trimast.protos.mesos.v1.scheduler import scheduler_pb2

log = structlog.get_logger()


_Call = scheduler_pb2.Call


class SchedulerApi:
    def __init__(
        self,
        leader_check: LeaderCheck,
        streams: Streams[StreamEffect],
        operator_requests: OperatorRequests,
        count: Callable[[str, str], None],
        throttle: Throttle,
        limits: CallLimits,
        forwarding: CallForwarder,
    ) -> None:
        self._forwarding = forwarding
        self._leader_check = leader_check
        self._streams = streams
        self._operator_requests = operator_requests
        self._throttle = throttle
        self._limits = limits
        self._count = count
        self._ids: dict[StreamId, str] = {}

    def mount(self, app: web.Application) -> None:
        add_endpoint(app, MASTER, SCHEDULER_PATH, self._handle)

    async def _handle(self, request: web.Request) -> web.StreamResponse:
        await self._throttle.acquire()
        try:
            leader = leader_or_redirect(self._leader_check, request)
        except Refusal as refusal:
            # The stream is about to close.
            if request.headers.get(STREAM_ID) in self._ids.values():
                self._forwarding.remember_lost_stream(request.headers[STREAM_ID])
            is_unknown_call = STREAM_ID in request.headers and not self._forwarding.knows(request)
            if is_unknown_call and not isinstance(refusal, Redirect):
                raise
            return await self._forwarding.forward(request)
        call = await read_call(request, scheduler_pb2.Call)
        if call.type == _Call.SUBSCRIBE:
            return await self._subscribe(request, leader, call)
        try:
            return await self._call(request, leader, call)
        except Refusal as refusal:
            if refusal.status < 500:  # A deposed leader may not know the framework or its stream.
                await confirmed_leader(self._leader_check, request)
            raise

    # Calls

    async def _call(
        self, request: web.Request, leader: ActiveLeader, call: scheduler_pb2.Call
    ) -> web.Response:
        framework_id = FrameworkId(call.framework_id.value)
        stream = leader.state.frameworks.stream_of.get(framework_id)
        number = StreamId(0) if stream is None else stream.stream_id
        try:
            # Handled like a gRPC call on the framework's stream.
            check_framework(current_principal(), call)
            event = await read_input(size_of(call), event_from_call, number, call)
        except BadMessage as error:
            raise _invalid(str(error)) from None
        if not framework_id:
            raise _invalid("Expecting 'framework_id' to be present")
        if framework_id not in leader.state.registry.frameworks:
            raise Refusal(400, "Framework cannot be found")
        known = leader.state.registry.frameworks[framework_id].info
        _check_principal(call, known.principal, _bad_request)
        is_of_other_stream = request.headers.get(STREAM_ID) != self._ids.get(number)
        if is_of_other_stream and self._forwarding.is_routine(request, call):
            return hang_up(request)  # It subscribed through this master, which now leads.
        if stream is None:
            raise Refusal(403, "Framework is not subscribed")
        self._check_stream(request, framework_id, number)
        if call.type == _Call.RECONCILE_OPERATIONS:
            # Mesos checks the header, although the result arrives as events.
            accepted_type(request)
        self._count("scheduler", _Call.Type.Name(call.type))
        if isinstance(event, FrameworkUpdateRequested):
            return await self._update(leader, event)
        if isinstance(event, OffersAccepted | KillRequested | TeardownRequested):
            # A client that has this response need not query the outcome after a failover.
            await self._submit(leader, event)
        elif event is not None:
            leader.submit(event)
        return web.Response(status=202)

    async def _update(self, leader: ActiveLeader, event: FrameworkUpdateRequested) -> web.Response:
        await self._submit(leader, event)
        return web.Response(status=200)

    async def _submit(
        self,
        leader: ActiveLeader,
        event: FrameworkUpdateRequested | OffersAccepted | KillRequested | TeardownRequested,
    ) -> None:
        """Submit a call, and wait until the log has committed or refused it."""
        try:
            response = await self._operator_requests.execute(
                leader, lambda n: replace(event, request=n)
            )
        except LeadershipLost as lost:
            raise Refusal(503, str(lost)) from None
        outcome = response.outcome
        # A task may finish before it is killed, which does not make the KILL invalid.
        if isinstance(outcome, Refused) and outcome.reason is not RefusalReason.TASK_UNKNOWN:
            raise Refusal(mesos_status_of(outcome.reason), outcome.detail)

    def _check_stream(self, request: web.Request, framework_id: str, number: StreamId) -> None:
        given = request.headers.get(STREAM_ID)
        if given is None:
            raise Refusal(400, f"All non-subscribe calls should include the '{STREAM_ID}' header")
        if given != self._ids.get(number):
            raise Refusal(
                400,
                f"The stream ID '{given[:80]}' included in this request didn't match the stream ID"
                f" currently associated with framework ID '{framework_id}'",
            )

    # Stream

    async def _subscribe(
        self, request: web.Request, leader: ActiveLeader, call: scheduler_pb2.Call
    ) -> web.StreamResponse:
        if not call.HasField("subscribe"):
            raise _invalid("Expecting 'subscribe' to be present")
        if call.framework_id.value != call.subscribe.framework_info.id.value:
            raise _invalid("'framework_id' differs from 'subscribe.framework_info.id'")
        _check_principal(call, call.subscribe.framework_info.principal, _invalid)
        content_type = accepted_type(request)
        if STREAM_ID in request.headers:
            raise Refusal(400, f"Subscribe calls should not include the '{STREAM_ID}' header")
        reason = self._limits.refusal(Caller.FRAMEWORK, len(self._ids), str(request.remote))
        if reason is not None:
            raise Refusal(503, reason)
        refuse_if_gone(request)
        number = StreamId(self._streams.new_number())
        stream_id = str(uuid.uuid4())
        stream = LiveStream(
            request,
            content_type,
            self._throttle,
            lambda: self._streams.close(number),
            {STREAM_ID: stream_id},
        )
        try:
            await stream.begin()
            await self._listen(stream, leader, number, stream_id, call)
            if self._leader_check.leadership.leader is not leader:
                stream.end_early()  # Some clients subscribe again only after a lost connection.
        except ConnectionError:
            pass  # The client has disconnected.
        except SlowReader:
            log.warning("slow_reader_disconnected", peer=request.remote)
            stream.break_off()
        finally:
            if self._leader_check.leadership.leader is not leader:
                self._forwarding.remember_lost_stream(stream_id)
            stream.end()
        return stream.response

    async def _listen(
        self,
        stream: LiveStream,
        leader: ActiveLeader,
        number: StreamId,
        stream_id: str,
        call: scheduler_pb2.Call,
    ) -> None:
        try:
            check_framework(current_principal(), call)
            event = attach_owner(event_from_call(number, call))
        except BadMessage as error:
            # As in Mesos, the stream is opened before the framework is checked.
            await stream.send(error_event(str(error)))
            return
        assert event is not None
        self._count("scheduler", "SUBSCRIBE")
        self._ids[number] = stream_id
        try:
            await self._send_events(stream, leader, number, event)
        finally:
            del self._ids[number]
            leader.submit(FrameworkDisconnected(number))

    async def _send_events(
        self, stream: LiveStream, leader: ActiveLeader, number: StreamId, subscribed: LeaderEvent
    ) -> None:
        """Send events until either side closes the stream.

        Raises:
            ConnectionError, SlowReader
        """
        own_info = master_info(self._leader_check.directory)
        heartbeat_s = leader.state.settings.heartbeat_ms / 1000
        async with aclosing(self._streams.listen(number)) as batches:
            leader.submit(subscribed)
            async for batch in batches:
                for effect in batch:
                    if isinstance(effect, ConfirmStates):
                        continue  # Only frameworks on the SDK check states.
                    if not isinstance(effect, CloseFrameworkStream):
                        event = event_from_effect(effect, heartbeat_s=heartbeat_s, master=own_info)
                        _adapt_offers(event, leader)
                        fit_resources(event.update.status.limitation.resources)
                        await stream.send(event)
                    elif effect.error:
                        record_if_refused(effect)
                        await stream.send(error_event(effect.error))


def _adapt_offers(event: scheduler_pb2.Event, leader: ActiveLeader) -> None:
    """Add the framework's executors, and write resources in the format that it supports."""
    offers = event.offers.offers
    registry = leader.state.registry
    if not offers:
        return
    framework_id = FrameworkId(offers[0].framework_id.value)
    framework = registry.frameworks.get(framework_id)
    if framework is None:
        return
    executors = executors_of(framework_id, registry.tasks_of_executor)
    for offer in offers:
        for executor_id in executors.get(AgentId(offer.agent_id.value), ()):
            offer.executor_ids.add(value=executor_id)
        fit_resources(offer.resources, framework.info.capabilities)
        fit_attributes(offer.attributes)
        if "MULTI_ROLE" not in framework.info.capabilities:
            offer.ClearField("allocation_info")


def _check_principal(
    call: scheduler_pb2.Call, claimed: str, refusal: Callable[[str], Refusal]
) -> None:
    """Check that the client has the principal of the framework that it acts for."""
    if current_principal().kind is IdentityKind.MASTER:
        return  # Its frameworks have the name of root, which the leader checks when they subscribe.
    principal = request_principal()
    if principal is not None and claimed and claimed != principal:
        reason = (
            f"Authenticated principal '{principal}' does not match principal '{claimed[:80]}'"
            " set in `FrameworkInfo`"
        )
        record_refused_call(call, reason)
        raise refusal(reason)


def _bad_request(problem: str) -> Refusal:
    return Refusal(400, problem)


def _invalid(problem: str) -> Refusal:
    return Refusal(400, f"Failed to validate scheduler::Call: {problem}")

"""Serves the executor API of Mesos over HTTP, through which executors talk to their agent."""

import asyncio
import hmac
from collections.abc import Callable
from typing import Final

from aiohttp import web

from agent.edge.executors.executor_codec import (
    check_call,
    event_from_message,
    event_from_subscribe,
    event_from_update,
    key_of,
    message_to_proto,
)
from agent.edge.executors.executor_streams import ExecutorStream, ExecutorStreams
from agent.events import AgentEvent, ExecutorUnsubscribed
from agent.held.executor import Executor
from agent.state import AgentState
from protos.mesos.v1.executor import executor_pb2
from trimast.edge.clock import wall_ms
from trimast.edge.connection_owner import ConnectionOwners
from trimast.edge.mesos.calls import JSON, Refusal, accepted_type, encoded, read_call
from trimast.edge.mesos.recordio import to_record
from trimast.edge.wire.bad_message import BadMessage
from trimast.edge.wire.missing_fields import missing_fields
from trimast.model.ids import ExecutorKey

PATHS: Final = ("/api/v1/executor", "/slave(1)/api/v1/executor")
HEARTBEAT_S: Final = 30 * 60.0
CONNECTION_CHECK_S: Final = 1.0
"""The interval at which an idle stream checks whether its connection has closed."""

_Call = executor_pb2.Call


class ExecutorApi:
    """The handler of the executor API.

    Args:
        needs_token: Refuse executors without a token, unless they connect as the Unix user that
            they run as: that user's processes could read the token from the environment anyway. A
            wrong token is always refused.
        user_of: Returns the uid that an executor runs as, or None if it is unknown.
    """

    def __init__(
        self,
        state: AgentState,
        streams: ExecutorStreams,
        submit: Callable[[AgentEvent], None],
        *,
        needs_token: bool,
        user_of: Callable[[Executor], int | None],
    ) -> None:
        self._state = state
        self._streams = streams
        self._submit = submit
        self._needs_token = needs_token
        self._user_of = user_of
        self._owners = ConnectionOwners()

    def mount(self, app: web.Application) -> None:
        for path in PATHS:
            app.router.add_route("*", path, self._handle)

    async def _handle(self, request: web.Request) -> web.StreamResponse:
        try:
            return await self._handle_call(request)
        except Refusal as refusal:
            return refusal.as_response()

    async def _handle_call(self, request: web.Request) -> web.StreamResponse:
        """Handle a call with the same checks and order as Mesos, because clients rely on them."""
        if not self._state.endpoint:
            raise Refusal(503, "Agent has not finished recovery")
        call = await _read_call(request)
        accepted = accepted_type(request) if call.type == _Call.SUBSCRIBE else JSON
        if call.type == _Call.HEARTBEAT:
            return web.Response(status=202)
        executor = self._authenticate(request, call)
        if call.type == _Call.SUBSCRIBE:
            return await self._stream(request, call, accepted)
        if executor.stream_id is None:
            raise Refusal(403, "Executor is not subscribed")
        self._submit(
            event_from_message(call)
            if call.type == _Call.MESSAGE
            else event_from_update(call, wall_ms())
        )
        return web.Response(status=202)

    def _authenticate(self, request: web.Request, call: executor_pb2.Call) -> Executor:
        key = key_of(call)
        if all(held.framework_id != key.framework_id for held in self._state.executors):
            raise Refusal(400, "Framework cannot be found")
        executor = self._state.executors.get(key)
        if executor is None:
            raise Refusal(400, "Executor cannot be found")
        given = request.headers.get("Authorization")
        if given is None and (not self._needs_token or self._is_executor_user(request, executor)):
            return executor
        expected = f"Bearer {executor.metadata.token}"
        if given is None or not hmac.compare_digest(given.encode(), expected.encode()):
            raise Refusal(
                403,
                f"The token does not belong to executor {call.executor_id.value}: send the one "
                "in MESOS_EXECUTOR_AUTHENTICATION_TOKEN, as 'Authorization: Bearer'",
            )
        return executor

    def _is_executor_user(self, request: web.Request, executor: Executor) -> bool:
        """Return whether the caller is root or the Unix user that the executor runs as."""
        if request.transport is None:
            return False
        caller = request.transport.get_extra_info("peername")
        called = request.transport.get_extra_info("sockname")
        if caller is None or called is None:
            return False
        user = self._owners.uid(caller[:2], called[:2])
        return user is not None and user in {0, self._user_of(executor)}

    async def _stream(
        self, request: web.Request, call: executor_pb2.Call, content_type: str
    ) -> web.StreamResponse:
        response = web.StreamResponse(headers={"Content-Type": content_type})
        await response.prepare(request)
        stream_id, stream = self._streams.open(
            lambda number: self._submit(event_from_subscribe(call, number, wall_ms()))
        )
        try:
            await self._send_events(request, response, key_of(call), stream, content_type)
        except ConnectionError:
            pass  # The executor has disconnected.
        finally:
            self._streams.drop(stream_id)
            self._submit(ExecutorUnsubscribed(key_of(call), stream_id))
        return response

    async def _send_events(
        self,
        request: web.Request,
        response: web.StreamResponse,
        key: ExecutorKey,
        stream: ExecutorStream,
        content_type: str,
    ) -> None:
        """Send events until the stream is closed or the executor disconnects."""
        loop = asyncio.get_running_loop()
        heartbeat_due = loop.time() + HEARTBEAT_S
        while request.transport is not None and not request.transport.is_closing():
            try:
                message = await stream.take(CONNECTION_CHECK_S)
            except TimeoutError:
                if loop.time() < heartbeat_due:
                    continue
                heartbeat_due = loop.time() + HEARTBEAT_S
                event = executor_pb2.Event(type=executor_pb2.Event.HEARTBEAT)
            else:
                if message is None:
                    return
                event = message_to_proto(message, key, self._state)
            # One record in each HTTP chunk: some clients rely on that.
            await response.write(to_record(encoded(event, content_type)))


async def _read_call(request: web.Request) -> executor_pb2.Call:
    call = await read_call(request, executor_pb2.Call)
    missing = missing_fields(call)
    try:
        if missing:
            raise BadMessage(f"Not initialized: {missing}")
        check_call(call)
    except BadMessage as error:
        raise Refusal(400, f"Failed to validate executor::Call: {error}") from None
    return call

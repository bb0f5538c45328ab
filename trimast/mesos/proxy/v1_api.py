"""The Mesos HTTP scheduler API, with a stream that survives failovers."""

import asyncio
import uuid
from collections.abc import Awaitable, Callable, Iterable
from typing import Final

import aiohttp
from aiohttp import web
from aiohttp.typedefs import Handler

from trimast.mesos.calls import Refusal, accepted_type, encoded, read_call
from trimast.mesos.facts import STREAM_ID
from trimast.mesos.legacy_routes import with_refusal_responses
from trimast.mesos.proxy.framework import ClientGone, Framework
from trimast.mesos.proxy.leader_stream import CallRefused, LeaderStream, StreamLost, subscribe
from trimast.mesos.recordio import to_record
from trimast.net.client.http_peer import HttpPeer
from trimast.net.client.sessions import create_session
from trimast.protos.mesos.v1.scheduler.scheduler_pb2 import Call, Event

CONNECT_MAX_S: Final = 2.0
RESPONSE_TIMEOUT_S: Final = 8.0
"""Clients time out after 10 s. A call that is pending by then is still sent to the next leader."""
_CREDENTIALS: Final = "Authorization"


class V1Api:
    """The proxy's scheduler endpoint.

    Args:
        masters: Returns the masters to try, in order.
        forward: Sends other requests to a master unchanged.
    """

    def __init__(self, masters: Callable[[], Iterable[HttpPeer]], forward: Handler) -> None:
        self._masters = masters
        self._forward = forward
        self._frameworks: dict[str, Framework] = {}
        self._session: aiohttp.ClientSession | None = None

    def mount(self, app: web.Application) -> None:
        for path in ("/api/v1/scheduler", "/master/api/v1/scheduler"):
            app.router.add_post(path, with_refusal_responses(self._handle))
        app.on_cleanup.append(self._close)

    async def _close(self, _app: web.Application) -> None:
        if self._session is not None:
            await self._session.close()

    async def _handle(self, request: web.Request) -> web.StreamResponse:
        stream_id = request.headers.get(STREAM_ID)
        if stream_id is not None:
            framework = self._frameworks.get(stream_id)
            if framework is None:
                return await self._forward(request)
            return await self._submit_call(framework, await read_call(request, Call))
        call = await read_call(request, Call)
        if call.type != Call.SUBSCRIBE:
            raise Refusal(400, f"All non-subscribe calls should include the '{STREAM_ID}' header")
        return await self._subscribe(request, call)

    async def _submit_call(self, framework: Framework, call: Call) -> web.Response:
        try:
            async with asyncio.timeout(RESPONSE_TIMEOUT_S):
                response = await asyncio.shield(framework.submit(call))
        except TimeoutError:
            return web.Response(status=202)
        return web.Response(status=response.status, text=response.text or None)

    async def _subscribe(self, request: web.Request, call: Call) -> web.StreamResponse:
        """Stream events until the framework is removed or its client disconnects."""
        headers: dict[str, str] = {}
        if _CREDENTIALS in request.headers:
            headers[_CREDENTIALS] = request.headers[_CREDENTIALS]
        content_type = accepted_type(request)

        def connect(call: Call) -> Awaitable[LeaderStream]:
            return subscribe(self._http(), self._masters(), call, headers)

        try:
            stream = await connect(call)
        except CallRefused as refused:
            raise Refusal(refused.status, str(refused)) from None
        except StreamLost as lost:
            raise Refusal(503, str(lost)) from None
        stream_id = str(uuid.uuid4())
        response = web.StreamResponse(headers={STREAM_ID: stream_id, "Content-Type": content_type})
        name = call.subscribe.framework_info.name
        framework = Framework(call, V1Client(name, response, content_type), connect)
        self._frameworks[stream_id] = framework
        try:
            await response.prepare(request)
            await framework.run(stream)
        finally:
            stream.close()
            del self._frameworks[stream_id]
        return response

    def _http(self) -> aiohttp.ClientSession:
        if self._session is None:
            self._session = create_session(
                timeout=aiohttp.ClientTimeout(total=None, sock_connect=CONNECT_MAX_S),
                cookie_jar=aiohttp.DummyCookieJar(),
            )
        return self._session


class V1Client:
    """A framework that receives events in a streaming response.

    Args:
        response: Must be prepared before the first event is sent.
    """

    def __init__(self, name: str, response: web.StreamResponse, content_type: str) -> None:
        self.name = name
        self._response = response
        self._content_type = content_type

    async def send_event(self, event: Event) -> None:
        """Write an event to the stream. Raises ClientGone."""
        try:
            await self._response.write(to_record(encoded(event, self._content_type)))
        except ConnectionError as error:
            raise ClientGone(str(error)) from error

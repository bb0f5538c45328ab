"""Forwards scheduler calls and event streams between a follower and the leader.

Many Mesos clients know only one address, and some replace it with the leader's after a redirect. So
a follower forwards instead of redirecting, and such clients can subscribe here again when the
leader fails.
"""

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from typing import Final

import aiohttp
import structlog
from aiohttp import web
from prometheus_client import CollectorRegistry, Counter, Gauge

from trimast.auth.principal import current_principal, current_user
from trimast.master.auth.interceptor import Caller, CallLimits
from trimast.master.mesos.live_stream import LiveStream
from trimast.master.mesos.redirects import leader_address
from trimast.master.server.leader_check import LeaderCheck
from trimast.master.server.streams import SlowReader
from trimast.mesos.calls import Refusal, parse_call, read_body
from trimast.mesos.facts import STREAM_ID
from trimast.mesos.protocol_messages import is_stale_stream
from trimast.net.client.sessions import create_session
from trimast.net.relay import whole_chunks
from trimast.net.server.http_guard import on_behalf_of
from trimast.net.server.http_server import abort_connection, is_client_connected
from trimast.net.server.large_input import read_input
from trimast.process.event_loop import Throttle, rest
from trimast.process.fair_slots import FairSlots
from trimast.process.fatal import start_critical_task
from trimast.protos.mesos.v1.scheduler.scheduler_pb2 import Call

log = structlog.get_logger()

KNOWN_MAX: Final = 10_000
CLOSE_BATCH_SIZE: Final = 50
"""The number of streams that are closed in one event loop iteration."""


class ForwardedStreams:
    """The scheduler streams that this follower relays. `throttle` is shared with other streams."""

    def __init__(self, throttle: Throttle, registry: CollectorRegistry) -> None:
        self._throttle = throttle
        self._leaders: dict[aiohttp.ClientResponse, str] = {}
        self._known: dict[str, None] = {}
        """The ids of recent streams, oldest first."""
        gauge = Gauge(
            "trimast_master_streams_forwarded",
            "Schedulers that are subscribed at the leader through this follower.",
            registry=registry,
        )
        gauge.set_function(self.__len__)

    def __len__(self) -> int:
        return len(self._leaders)

    def knows(self, stream_id: str) -> bool:
        """Return whether a stream was recently forwarded here, or was served here as leader."""
        return stream_id in self._known

    def remember(self, stream_id: str) -> None:
        self._known[stream_id] = None
        if len(self._known) > KNOWN_MAX:
            del self._known[next(iter(self._known))]

    async def forward(
        self, request: web.Request, response: aiohttp.ClientResponse, leader: str
    ) -> web.StreamResponse:
        """Relay a stream until the leader closes it or either side disconnects.

        If the leader fails, the client's connection is cut in the middle of the response, as if the
        client had been connected to the leader itself.

        Args:
            leader: The leader's HTTP address.
        """
        headers = {STREAM_ID: response.headers[STREAM_ID]}
        self.remember(response.headers[STREAM_ID])
        stream = LiveStream(request, response.content_type, self._throttle, response.close, headers)
        self._leaders[response] = leader
        try:
            await stream.begin()
            async for record in whole_chunks(response):
                await stream.send_record(record)
        except aiohttp.ClientError:
            stream.end_early()
        except ConnectionError:
            pass  # The client has disconnected.
        except SlowReader:
            log.warning("slow_reader_disconnected", peer=request.remote)
            stream.break_off()
        finally:
            del self._leaders[response]
            stream.end()
            response.close()
        return stream.response

    async def close_other_leaders(self, leader: str) -> None:
        """Close all streams of earlier leaders, whose connections may stay open after a crash."""
        outdated = [response for response, address in self._leaders.items() if address != leader]
        for number, response in enumerate(outdated, 1):
            response.close()
            if number % CLOSE_BATCH_SIZE == 0:
                await rest()


FORWARDED_BY: Final = "Trimast-Forwarded-By"
IN_PROGRESS_MAX: Final = 100
WAITING_MAX: Final = 400
"""Further small calls wait for their turn, since many clients never repeat a call."""
TIMEOUT_S: Final = 8.0
"""The timeout for a response, or for the start of a stream. Clients give up after 10 s."""
ELECTION_MAX_S: Final = 5.0
RETRY_INTERVAL_S: Final = 1.0
HELD_BYTES_MAX: Final = 128 * 1024
"""The largest subscription that waits for a leader, which bounds the memory of waiting requests."""
_ROUTINE_CALLS: Final = (Call.ACKNOWLEDGE, Call.DECLINE, Call.REVIVE, Call.MESSAGE, Call.REQUEST)
_SETTING_CALLS: Final = (Call.SUPPRESS, Call.UPDATE_FRAMEWORK)
"""The calls that would undo later ones. Others, such as KILL, are better late than lost."""
_REQUEST_HEADERS: Final = ("Accept", "Authorization", "Content-Type", STREAM_ID)
_RESPONSE_HEADERS: Final = ("Allow", "Content-Type", "WWW-Authenticate")


class _Overloaded(Refusal):
    """Too many calls wait for the leader, which may be healthy."""


class CallForwarder:
    """Forwards scheduler calls to the leader.

    The follower has already checked the client's user and origin. Credentials are passed on, and
    the leader checks them itself.
    """

    def __init__(
        self,
        leader_check: LeaderCheck,
        limits: CallLimits,
        throttle: Throttle,
        registry: CollectorRegistry,
    ) -> None:
        self._leader_check = leader_check
        self._limits = limits
        self._session: aiohttp.ClientSession | None = None
        self._in_progress = 0
        self._slots = FairSlots("forwarded calls", 2 * IN_PROGRESS_MAX)
        self._streams = ForwardedStreams(throttle, registry)
        self._leader_changed = asyncio.Event()
        self._ending: asyncio.Task[None] | None = None
        self._forwarded = Counter(
            "trimast_master_calls_forwarded",
            "Calls of schedulers forwarded to the leader, by result.",
            ["result"],
            registry=registry,
        )
        for result in ("answered", "failed"):
            self._forwarded.labels(result)

    async def forward(self, request: web.Request) -> web.StreamResponse:
        """Forward a request and return the response, or relay a subscription until it closes.

        A subscription waits while the masters elect a leader, since some clients never retry after
        a 503 and others retry without a pause.

        Raises:
            Refusal: No leader is available.
        """
        if FORWARDED_BY in request.headers:
            # Leadership is changing. The stream is closed, so the client has to subscribe again.
            raise Refusal(503, "Leadership has changed")
        body = await read_body(request)
        if STREAM_ID in request.headers:
            return await self._forward_call(request, body)
        if len(body) > HELD_BYTES_MAX:
            refuse_if_gone(request)
            return await self._forward(request, body)
        reason = self._limits.refusal(Caller.FRAMEWORK, len(self._streams), str(request.remote))
        if reason is not None:
            raise Refusal(503, reason)
        time_s = asyncio.get_running_loop().time
        until_s = time_s() + ELECTION_MAX_S
        while True:
            refuse_if_gone(request)
            leader_changed = self._leader_changed
            try:
                return await self._forward(request, body)
            except Refusal:
                if time_s() > until_s:
                    raise
            with suppress(TimeoutError):
                async with asyncio.timeout(RETRY_INTERVAL_S):
                    await leader_changed.wait()

    async def _forward_call(self, request: web.Request, body: bytes) -> web.StreamResponse:
        """Forward a call other than SUBSCRIBE. Raises `Refusal` if no leader is available."""
        try:
            response = await self._forward(request, body)
        except _Overloaded:
            raise
        except Refusal:
            if await self._is_routine(request, body):
                return hang_up(request)
            raise
        text = (isinstance(response, web.Response) and response.text) or ""
        is_of_lost_stream = is_stale_stream(text)
        if is_of_lost_stream and await self._is_routine(request, body):
            return hang_up(request)
        return response

    async def _is_routine(self, request: web.Request, body: bytes) -> bool:
        """Parse the call and apply `is_routine`. Raises `Refusal` if it is invalid."""
        if not self.knows(request):
            return False
        content_type = request.headers.get("Content-Type", "")
        call = await read_input(len(body), parse_call, body, content_type, Call)
        return self.is_routine(request, call)

    def is_routine(self, request: web.Request, call: Call) -> bool:
        """Return whether clients send this call at any time, so that any failover may hit one.

        If such a call cannot be delivered, use `hang_up` instead of an error status.
        """
        return self.knows(request) and call.type in _ROUTINE_CALLS

    def knows(self, request: web.Request) -> bool:
        """Return whether the request belongs to a stream that a failover may have closed."""
        return self._streams.knows(request.headers.get(STREAM_ID, ""))

    def remember_lost_stream(self, stream_id: str) -> None:
        """Remember a stream that this master served before it lost leadership."""
        self._streams.remember(stream_id)

    async def _forward(self, request: web.Request, body: bytes) -> web.StreamResponse:
        """Send a request to the leader. Raises `Refusal` if no leader is available."""
        address = leader_address(self._leader_check)
        limit = IN_PROGRESS_MAX
        if len(body) <= HELD_BYTES_MAX:
            limit += WAITING_MAX
        if self._in_progress >= limit:
            raise _Overloaded(503, f"{limit} calls are being forwarded to the leader already")
        self._in_progress += 1
        try:
            async with asyncio.timeout(TIMEOUT_S), self._slots.hold(current_user()):
                if not is_client_connected(request) and await _may_undo_later_calls(request, body):
                    return hang_up(request)
                response = await self._send(request, body, address)
                is_stream = STREAM_ID in response.headers
                text = b""
                if not is_stream:
                    text = await response.read()
        except (aiohttp.ClientError, TimeoutError) as error:
            self._forwarded.labels("failed").inc()
            reason = str(error) or "no response in time"
            raise Refusal(503, f"The leader at {address} cannot be reached: {reason}") from None
        finally:
            self._in_progress -= 1
        self._forwarded.labels("answered").inc()
        if is_stream:
            return await self._streams.forward(request, response, address)
        if response.status == 503:
            raise Refusal(503, text.decode(errors="replace") or "Leadership has changed")
        kept = {n: response.headers[n] for n in _RESPONSE_HEADERS if n in response.headers}
        return web.Response(status=response.status, body=text or None, headers=kept)

    def leader_changed(self) -> None:
        """Handle the news that another master leads."""
        self._leader_changed.set()
        self._leader_changed = asyncio.Event()
        with suppress(Refusal):  # The next leader is not known yet.
            address = leader_address(self._leader_check)
            self._ending = start_critical_task(self._streams.close_other_leaders(address))

    async def close(self, _app: web.Application) -> None:
        if self._session is not None:
            await self._session.close()

    async def _send(
        self, request: web.Request, body: bytes, address: str
    ) -> aiohttp.ClientResponse:
        """Send a request, and return once the response headers have arrived."""
        leader = self._leader_check.directory.master_at(address)
        return await self._client().request(
            request.method,
            leader.url(request.path),
            data=body,
            headers=self._headers_for(request.headers),
            allow_redirects=False,
            **leader.options,
        )

    def _headers_for(self, given: Mapping[str, str]) -> dict[str, str]:
        headers = {name: given[name] for name in _REQUEST_HEADERS if name in given}
        headers[FORWARDED_BY] = self._leader_check.directory.own_id
        principal = current_principal()
        if principal.kind is not None:
            # The leader checks passwords itself. A machine may have the same name as a user.
            user = principal.name if principal.is_enrolled else ""
            headers |= on_behalf_of(user)
        return headers

    def _client(self) -> aiohttp.ClientSession:
        if self._session is None:
            self._session = create_session(
                timeout=aiohttp.ClientTimeout(total=None),
                cookie_jar=aiohttp.DummyCookieJar(),
                auto_decompress=False,
                skip_auto_headers=["Accept-Encoding"],  # Bodies are passed on as they are.
            )
        return self._session


async def _may_undo_later_calls(request: web.Request, body: bytes) -> bool:
    """Return whether a call does harm if it is late. Raises `Refusal` if it is invalid."""
    if STREAM_ID not in request.headers:
        return True  # See `refuse_if_gone`.
    content_type = request.headers.get("Content-Type", "")
    call = await read_input(len(body), parse_call, body, content_type, Call)
    return call.type in _SETTING_CALLS


def hang_up(request: web.Request) -> web.Response:
    """Close the connection without a response, as a leader does that crashes during a call.

    Clients must cope with that anyway. Some, such as pymesos, terminate after an error status.
    """
    abort_connection(request)
    return web.Response(status=503)


def refuse_if_gone(request: web.Request) -> None:
    """Raise `Refusal` if the client of a SUBSCRIBE has disconnected.

    The client may have subscribed elsewhere since, and would lose that stream.
    """
    if not is_client_connected(request):
        raise Refusal(503, "The client has disconnected")

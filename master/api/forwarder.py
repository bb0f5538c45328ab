"""Passes requests of the HTTP API to the leader or to a named master; see decision 94."""

import asyncio
import os
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from typing import Final

import aiohttp
from aiohttp import web

from trimast.auth.allowed_users import name_of
from trimast.auth.principal import current_principal, current_user
from trimast.master.server.leader_check import LeaderCheck
from trimast.model.addresses import host_in, is_loopback
from trimast.net.client.http_peer import HttpPeer
from trimast.net.client.sessions import create_session
from trimast.net.errors import DO_NOT_FORWARD, FORWARD_HEADER, REQUEST_HEADERS, ErrorCode
from trimast.net.server.http_guard import identity_headers
from trimast.net.server.http_server import abort_connection, is_client_connected, json_error
from trimast.process.fair_slots import FairSlots

CONNECT_TIMEOUT_S: Final = 2.0
LEADER_POLL_S: Final = 0.25
DEPOSED_GRACE_S: Final = 2.0
"""How long a former leader may still respond, as it does to a request for a transfer."""
ADDRESSEE_TIMEOUT_S: Final = 5.0
IN_PROGRESS_MAX: Final = 500
_HOP_BY_HOP_HEADERS: Final = frozenset({"connection", "keep-alive", "transfer-encoding"})


class _NotHandled(Exception):
    """The request has certainly had no effect."""


class _ResponseLost(Exception):
    """The leader may have received the request."""


class RequestForwarder:
    """Responds to the requests that need another master, which is usually the leader.

    Args:
        has_just_resumed: See `PauseDetector`.
    """

    def __init__(self, leader_check: LeaderCheck, has_just_resumed: Callable[[], bool]) -> None:
        self._has_just_resumed = has_just_resumed
        self._leader_check = leader_check
        self._slots = FairSlots("forwarded requests", IN_PROGRESS_MAX)

    async def respond(
        self, request: web.Request, body: bytes, *, is_read: bool
    ) -> web.StreamResponse:
        """Return the leader's response, a redirect, or an error that says whether to retry."""
        directory = self._leader_check.directory
        leader_id = self._leader_id()
        addresses = directory.find(leader_id)
        if addresses is None or leader_id == directory.own_id:
            return _try_again("no master leads", ErrorCode.NO_LEADER)
        leader = directory.master_at(addresses.http)
        if request.headers.get(FORWARD_HEADER) == "no" or _would_change_user(leader):
            return _redirect(request, leader)
        # A client that has given up may have made later changes, which this one would undo. A proxy
        # can keep the connection of such a client open, so a long pause counts as well.
        if not is_read and (self._has_just_resumed() or not is_client_connected(request)):
            problem = "the request may have waited too long at this master"
            return _try_again(problem, ErrorCode.NO_LEADER)
        deadline = self._while_leading(leader_id)
        return await self._forward(request, body, leader, deadline, is_read=is_read)

    async def read_from(self, master_id: str, request: web.Request) -> web.StreamResponse:
        """Return the response of another master, which a user behind a balancer cannot choose."""
        directory = self._leader_check.directory
        addresses = directory.find(master_id)
        if addresses is None:
            return json_error(404, f"no master has the id {master_id!r:.80}; see /v1/masters")
        master = directory.master_at(addresses.http)
        if request.headers.get(FORWARD_HEADER) == "no" or _would_change_user(master):
            return _redirect(request, master)
        deadline = asyncio.timeout(ADDRESSEE_TIMEOUT_S)
        response = await self._forward(request, b"", master, deadline, is_read=True)
        if response.status == 503 and not response.prepared:
            return json_error(503, f"{master_id} does not respond to {directory.own_id}")
        return response

    async def _forward(
        self,
        request: web.Request,
        body: bytes,
        master: HttpPeer,
        deadline: AbstractAsyncContextManager[object],
        *,
        is_read: bool,
    ) -> web.StreamResponse:
        user = current_user()
        if not self._slots.has_room(user):
            return _try_again("too many requests wait for the leader", ErrorCode.OVERLOADED)

        response = web.StreamResponse()
        self._slots.acquire_nowait(user)
        try:
            async with deadline:
                await _relay(request, body, master, response)
        except _NotHandled as reason:
            return _try_again(str(reason), ErrorCode.NO_LEADER)
        except _ResponseLost, aiohttp.ClientError, TimeoutError:
            if not response.prepared:
                return _report_lost_response(is_read=is_read)
            abort_connection(request)  # A truncated stream must not look complete.
        finally:
            self._slots.release(user)
        return response

    def _leader_id(self) -> str | None:
        return self._leader_check.replicated_log.status().leader_id

    @asynccontextmanager
    async def _while_leading(self, leader_id: str | None) -> AsyncIterator[None]:
        """Raise TimeoutError once this leader is deposed: a frozen one closes no connection."""
        loop = asyncio.get_running_loop()
        timer: asyncio.TimerHandle

        def extend_deadline() -> None:
            nonlocal timer
            if self._leader_id() == leader_id and not deadline.expired():
                deadline.reschedule(loop.time() + DEPOSED_GRACE_S)
            timer = loop.call_later(LEADER_POLL_S, extend_deadline)

        async with asyncio.timeout(DEPOSED_GRACE_S) as deadline:
            timer = loop.call_later(LEADER_POLL_S, extend_deadline)
            try:
                yield
            finally:
                timer.cancel()


def _redirect(request: web.Request, master: HttpPeer) -> web.Response:
    return web.Response(status=307, headers={"Location": str(master.url(request.raw_path))})


def _would_change_user(leader: HttpPeer) -> bool:
    """Return whether the leader would mistake the caller for the Unix user of this master."""
    principal = current_principal()
    if leader.identity is not None or principal.has_password:
        return False
    return is_loopback(host_in(leader.address)) and principal.name != name_of(os.geteuid())


async def _relay(
    request: web.Request, body: bytes, leader: HttpPeer, response: web.StreamResponse
) -> None:
    """Send the request to the leader, and stream what it returns into `response`."""
    options = {name: request.headers[name] for name in REQUEST_HEADERS if name in request.headers}
    # Connections are not reused: the leader closes them when their user's permissions change, and
    # only the failure to open a new one proves that a request has not arrived.
    session = create_session(
        headers={**identity_headers(request), **options, **DO_NOT_FORWARD},
        timeout=aiohttp.ClientTimeout(total=None, connect=CONNECT_TIMEOUT_S),
        auto_decompress=False,
        skip_auto_headers=["Accept-Encoding"],
        middlewares=[_send_once],
    )
    url = leader.url(request.rel_url.raw_path_qs)
    async with (
        session,
        session.request(
            request.method, url, data=body or None, allow_redirects=False, **leader.options
        ) as upstream,
    ):
        if upstream.status == 307:
            raise _NotHandled("the leader has changed")
        response.set_status(upstream.status)
        for name, value in upstream.headers.items():
            if name.lower() not in _HOP_BY_HOP_HEADERS:
                response.headers.add(name, value)
        await response.prepare(request)
        async for data in upstream.content.iter_any():
            await response.write(data)


async def _send_once(
    request: aiohttp.ClientRequest, send: aiohttp.ClientHandlerType
) -> aiohttp.ClientResponse:
    """Classify failures before aiohttp sees them, because it would repeat a PUT or a DELETE."""
    try:
        return await send(request)
    except (aiohttp.ClientConnectorError, aiohttp.ConnectionTimeoutError) as error:
        raise _NotHandled("this master cannot reach the leader") from error
    except (aiohttp.ClientError, OSError) as error:
        raise _ResponseLost from error


def _report_lost_response(*, is_read: bool) -> web.Response:
    problem = "the leader failed during this request"
    if is_read:
        return _try_again(problem, ErrorCode.NO_LEADER)
    return json_error(503, f"{problem}, so its outcome is unknown", ErrorCode.OUTCOME_UNKNOWN)


def _try_again(problem: str, code: ErrorCode) -> web.Response:
    status = 429 if code is ErrorCode.OVERLOADED else 503
    response = json_error(status, f"{problem}; try again", code)
    response.headers["Retry-After"] = "1"
    return response

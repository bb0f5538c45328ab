"""Serves the event stream `GET /watch` as a WebSocket on every master.

Each event carries its log index, so `?after=INDEX` resumes a stream from any other master.
"""

import asyncio
from typing import Final

import structlog
from aiohttp import web

from trimast.auth.principal import current_principal
from trimast.master.api.web.watch_hub import WatchHub, encode, fields_of
from trimast.master.auth.http_credentials import SESSION_PROTOCOL
from trimast.master.server.registry_log import RegistryLog
from trimast.master.views.history import ClusterHistory
from trimast.net.server.call_limits import usable_limit
from trimast.net.server.http_server import json_error
from trimast.process.clock import monotonic_ms

log = structlog.get_logger()

WATCHERS_MAX: Final = 500
PING_S: Final = 10.0
HEARTBEAT_MS: Final = 2_000
"""Browsers hide pings from scripts, so the UI needs messages to know that this master is alive."""
MESSAGE_BYTES_MAX: Final = 1024
"""Clients have nothing to send."""
SEND_TIMEOUT_S: Final = 30.0
CATCH_UP_S: Final = 5.0
INDEX_MAX: Final = 2**63


class WatchApi:
    def __init__(self, hub: WatchHub, registry_log: RegistryLog) -> None:
        self._hub = hub
        self._history = registry_log.history
        self._open: set[web.WebSocketResponse] = set()

    def mount(self, app: web.Application) -> None:
        app.router.add_get("/watch", self._watch)
        app.on_shutdown.append(self._close_all)

    async def _watch(self, request: web.Request) -> web.StreamResponse:
        """Serve the event stream. The query parameters are:

        * `after`: Resume after this log index. Alternatively, `last`: start with this many past
          events.
        * `limit`: The maximum number of events per message. Older events are skipped.
        * `only=status`: Send only the status of this master, and failovers.
        """
        ring = self._history.ring
        last = _parse_int_param(request, "last") or 0
        limit = _parse_int_param(request, "limit")
        cursor = _parse_int_param(request, "after")
        if cursor is None:
            cursor = ring.before_last(last)
        if len(self._open) >= usable_limit(current_principal(), WATCHERS_MAX):
            return json_error(503, "too many clients watch this master; use another one")
        socket = web.WebSocketResponse(
            heartbeat=PING_S,
            max_msg_size=MESSAGE_BYTES_MAX,
            compress=False,
            protocols=[SESSION_PROTOCOL],
        )
        if not socket.can_prepare(request).ok:
            return json_error(426, "/watch is a WebSocket; see: trimast events")
        await socket.prepare(request)
        self._open.add(socket)
        watcher = _Watcher(self._hub, self._history, socket, limit)
        is_status = request.query.get("only") == "status"
        sending = asyncio.create_task(watcher.run(cursor, is_status=is_status))
        try:
            async for _ in socket:  # Reading handles pings and the end of the connection.
                pass
        finally:
            self._open.discard(socket)
            sending.cancel()
            await asyncio.gather(sending, return_exceptions=True)
        return socket

    async def _close_all(self, _app: web.Application) -> None:
        for socket in list(self._open):
            await socket.close(code=1001, message=b"this master stops")


class _Watcher:
    """Sends one client the changes since its last message."""

    def __init__(
        self,
        hub: WatchHub,
        history: ClusterHistory,
        socket: web.WebSocketResponse,
        limit: int | None,
    ) -> None:
        self._hub = hub
        self._history = history
        self._ring = history.ring
        self._socket = socket
        self._limit = limit
        self._sent: dict[str, str] = {}
        self._heartbeat_due_ms = 0
        self._failovers_seen = history.failovers_changed

    async def run(self, cursor: int, *, is_status: bool) -> None:
        """Send messages until the client disconnects or reads too slowly.

        Args:
            cursor: The index of the last log entry whose events the client has.
            is_status: Send only the status of this master, and failovers.
        """
        try:
            await self._run(cursor, is_status=is_status)
        except TimeoutError:
            log.info("slow_watcher_disconnected")
            await self._socket.close()
        except ConnectionError:
            pass  # The client has disconnected.

    async def _run(self, cursor: int, *, is_status: bool) -> None:
        await self._send(self._hub.hello())
        if not is_status:
            if cursor < self._ring.complete_after or not await self._has_reached(cursor):
                cursor = await self._resync()
            cursor = await self._send_events(cursor)
        while True:
            if monotonic_ms() >= self._heartbeat_due_ms:
                self._heartbeat_due_ms = monotonic_ms() + HEARTBEAT_MS
                self._sent.clear()
            await self._send_changed("masters", self._hub.masters())
            await self._send_failovers()
            if not is_status:
                await self._send_changed("counts", self._hub.counts())
                while cursor < self._hub.newest(cursor):
                    cursor = await self._send_events(cursor)
                    await asyncio.sleep(0)
            await self._hub.next_tick()

    async def _send(self, text: str) -> None:
        async with asyncio.timeout(SEND_TIMEOUT_S):
            await self._socket.send_str(text)

    async def _has_reached(self, cursor: int) -> bool:
        """Wait for this master to catch up, since the client's previous master may be ahead."""
        end_s = asyncio.get_running_loop().time() + CATCH_UP_S
        while self._ring.newest < cursor and asyncio.get_running_loop().time() < end_s:
            await self._hub.next_tick()
        return self._ring.newest >= cursor

    async def _resync(self) -> int:
        """Tell the client that it has missed events, and return the cursor at which to resume."""
        await self._send(encode("resync", after=self._ring.complete_after))
        return self._ring.complete_after

    async def _send_changed(self, kind: str, text: str) -> None:
        if self._sent.get(kind) != text:
            self._sent[kind] = text
            await self._send(text)

    async def _send_failovers(self) -> None:
        if self._failovers_seen == self._history.failovers_changed:
            return
        self._failovers_seen = self._history.failovers_changed
        newest = next(reversed(self._history.failovers.values()))
        await self._send(encode("failover", failover=fields_of(newest)))

    async def _send_events(self, cursor: int) -> int:
        """Send the events after the cursor, and return the next cursor."""
        if cursor < self._ring.complete_after:
            # The client reads more slowly than the cluster changes.
            to = self._ring.complete_after
            await self._send(encode("skipped", after=cursor, to=to))
            cursor = to
        text, cursor = self._hub.events(cursor, self._limit)
        await self._send(text)
        return cursor


def _parse_int_param(request: web.Request, name: str) -> int | None:
    text = request.query.get(name)
    if text is None:
        return None
    if not (text.isascii() and text.isdecimal() and int(text[:20]) < INDEX_MAX):
        raise web.HTTPBadRequest(reason=f"{name} must be a whole number")
    return int(text)

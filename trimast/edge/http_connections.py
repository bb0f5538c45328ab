"""Limits the number of HTTP connections, and closes idle ones."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any, Final

import structlog
from aiohttp import web

log = structlog.get_logger()

CONNECTIONS_MAX: Final = 2_000
FIRST_REQUEST_MAX_S: Final = 10.0
"""Timeout for the headers of the first request."""
IDLE_MAX_S: Final = 75.0
"""Idle timeout between two requests."""

_Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]


class ConnectionGuard:
    """Closes an idle connection when there are too many connections.

    Connections that never sent a request are closed first, then the least recently used ones.
    Clients that merely hold connections therefore cannot lock out active ones.
    """

    def __init__(
        self,
        *,
        connections_max: int = CONNECTIONS_MAX,
        first_request_max_s: float = FIRST_REQUEST_MAX_S,
    ) -> None:
        self._connections_max = connections_max
        self._first_request_max_s = first_request_max_s
        self._unused: dict[asyncio.BaseProtocol, asyncio.TimerHandle] = {}
        self._idle: dict[asyncio.BaseProtocol, None] = {}
        """Ordered by when their last request was answered."""
        self._transports: dict[asyncio.BaseProtocol, asyncio.Transport] = {}

    def __len__(self) -> int:
        return len(self._transports)

    def made(self, connection: asyncio.BaseProtocol, transport: asyncio.Transport) -> None:
        loop = asyncio.get_running_loop()
        self._transports[connection] = transport
        self._unused[connection] = loop.call_later(
            self._first_request_max_s, self._drop, connection
        )
        if len(self._transports) > self._connections_max:
            self._drop(self._least_used())

    def mark_active(self, connection: asyncio.BaseProtocol) -> None:
        """Mark the connection as active, because its request headers are complete."""
        self._idle.pop(connection, None)
        timer = self._unused.pop(connection, None)
        if timer is not None:
            timer.cancel()

    def lost(self, connection: asyncio.BaseProtocol) -> None:
        self.mark_active(connection)
        self._transports.pop(connection, None)

    @web.middleware
    async def middleware(self, request: web.Request, handler: _Handler) -> web.StreamResponse:
        self.mark_active(request.protocol)
        try:
            return await handler(request)
        finally:
            if request.protocol in self._transports:
                self._idle[request.protocol] = None

    def _least_used(self) -> asyncio.BaseProtocol:
        # The newest connection never sent a request either, but must get time to do so.
        candidates = self._unused if len(self._unused) > 1 or not self._idle else self._idle
        return next(iter(candidates))

    def _drop(self, connection: asyncio.BaseProtocol) -> None:
        log.debug("unused_connection_closed", connections=len(self._transports))
        transport = self._transports.pop(connection, None)
        self.mark_active(connection)
        if transport is not None:
            transport.abort()


class GuardedConnection(web.RequestHandler):
    def __init__(
        self, guard: ConnectionGuard, server: web.Server, idle_max_s: float = IDLE_MAX_S
    ) -> None:
        super().__init__(
            server,
            loop=asyncio.get_running_loop(),
            access_log=None,  # type: ignore[arg-type]
            keepalive_timeout=idle_max_s,
            # A few compressed bytes can expand to very many, so compressed requests are refused.
            auto_decompress=False,
        )
        self._guard = guard

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        assert isinstance(transport, asyncio.Transport)
        self._guard.made(self, transport)

    def connection_lost(self, exc: BaseException | None) -> None:
        self._guard.lost(self)
        super().connection_lost(exc)


def guarded_connections(
    guard: ConnectionGuard, server: Any, idle_max_s: float = IDLE_MAX_S
) -> Callable[[], GuardedConnection]:
    return lambda: GuardedConnection(guard, server, idle_max_s)

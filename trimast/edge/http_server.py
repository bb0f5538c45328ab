"""HTTP server with JSON errors, limited bodies and safe defaults."""

import asyncio
import socket
import ssl
from collections.abc import Awaitable, Callable
from typing import Final

import structlog
from aiohttp import web

from trimast.edge.http_bodies import BODIES, BodyBudget
from trimast.edge.http_connections import (
    CONNECTIONS_MAX,
    IDLE_MAX_S,
    ConnectionGuard,
    guarded_connections,
)
from trimast.edge.listening import CannotListen, reason_of
from trimast.edge.tls_listener import TlsListener
from trimast.model.browser_ports import REFUSED_BY_BROWSERS

log = structlog.get_logger()

BODY_BYTES_MAX: Final = 4 * 1024 * 1024
STOP_GRACE_S: Final = 1.0
BACKLOG: Final = 512
TLS_HANDSHAKE_MAX_S: Final = 10.0


def new_application(*, body_bytes_max: int = BODY_BYTES_MAX) -> web.Application:
    """Create an application. Unknown paths are answered with 404 as JSON."""
    app = web.Application(
        client_max_size=body_bytes_max, middlewares=[_errors_as_json, _refuse_compressed]
    )
    app[BODIES] = BodyBudget()
    app.on_response_prepare.append(_forbid_sniffing)
    return app


def json_error(status: int, message: str) -> web.Response:
    return web.json_response({"error": message}, status=status)


class HttpServer:
    """Serves `app` from `start` to `stop`.

    Args:
        port: 0 picks a free one that browsers accept; the attribute `port` has it after the start.
        connections_max: concurrent connections; see `ConnectionGuard`. With `tls`, a quarter of
            them is for clients that have not completed their handshake.
        tls: None for plain HTTP.
        idle_max_s: timeout between two requests on a connection.
    """

    def __init__(
        self,
        app: web.Application,
        *,
        host: str,
        port: int,
        connections_max: int = CONNECTIONS_MAX,
        tls: ssl.SSLContext | None = None,
        idle_max_s: float = IDLE_MAX_S,
    ) -> None:
        self._idle_max_s = idle_max_s
        self._tls = tls
        self._tls_listener: TlsListener | None = None
        if tls is not None:
            pending_max = connections_max // 4
            connections_max -= pending_max
            self._tls_listener = TlsListener("HTTP", self._serve, pending_max)
        self.host = host
        self.port = port
        self._guard = ConnectionGuard(connections_max=connections_max)
        app.middlewares.insert(0, self._guard.middleware)
        self._runner = web.AppRunner(
            app, access_log=None, handle_signals=False, shutdown_timeout=STOP_GRACE_S
        )
        self._listening: asyncio.Server | None = None

    @property
    def address(self) -> str:
        return f"{self.host}:{self.port}"

    async def start(self) -> None:
        """Start listening, or raise CannotListen."""
        if self.port in REFUSED_BY_BROWSERS:
            why = "browsers refuse to open pages from this port (ERR_UNSAFE_PORT)"
            log.warning("http_port_unsafe", port=self.port, why=why)
        await self._runner.setup()
        try:
            port = await self._listen()
            while self.port == 0 and port in REFUSED_BY_BROWSERS:
                await self._stop_listening()
                port = await self._listen()
        except CannotListen:
            await self._runner.cleanup()
            raise
        self.port = port

    async def stop(self) -> None:
        """Stop the server after a short grace period for open requests."""
        await self._stop_listening()
        await self._runner.cleanup()

    async def _stop_listening(self) -> None:
        if self._listening is not None:
            self._listening.close()
        if self._tls_listener is not None:
            await self._tls_listener.stop()

    async def _listen(self) -> int:
        if self._tls_listener is not None:
            return self._tls_listener.start(self.host, self.port)
        try:
            self._listening = await asyncio.get_running_loop().create_server(
                self._connections,
                self.host,
                self.port,
                backlog=BACKLOG,
                reuse_port=False,
            )
        except OSError as error:
            raise CannotListen("HTTP", self.host, self.port, reason_of(error)) from error
        return int(self._listening.sockets[0].getsockname()[1])

    async def _serve(self, connection: socket.socket) -> None:
        try:
            await asyncio.get_running_loop().connect_accepted_socket(
                self._connections,
                connection,
                ssl=self._tls,
                ssl_handshake_timeout=TLS_HANDSHAKE_MAX_S,
            )
        except Exception as error:  # asyncio and OpenSSL document no complete list.
            connection.close()
            raise ConnectionError(f"handshake failed: {error!r}") from error

    def _connections(self) -> asyncio.Protocol:
        return guarded_connections(self._guard, self._runner.server, self._idle_max_s)()


_Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]


@web.middleware
async def _errors_as_json(request: web.Request, handler: _Handler) -> web.StreamResponse:
    try:
        return await handler(request)
    except web.HTTPException as error:
        if error.status < 400:
            raise
        response = json_error(error.status, error.reason)
        if "Allow" in error.headers:
            response.headers["Allow"] = error.headers["Allow"]
        return response
    except ConnectionError:
        raise  # The client has disconnected; the server notices that by itself.
    except Exception as error:
        # A failed request must not stop the server.
        log.error("http_request_failed", method=request.method, path=request.path, exc_info=error)
        return json_error(500, "internal error; see the log")


@web.middleware
async def _refuse_compressed(request: web.Request, handler: _Handler) -> web.StreamResponse:
    encoding = request.headers.get("Content-Encoding", "identity")
    if encoding.lower() != "identity":
        return json_error(415, "the body of a request must not be compressed")
    return await handler(request)


async def _forbid_sniffing(_request: web.Request, response: web.StreamResponse) -> None:
    response.headers["X-Content-Type-Options"] = "nosniff"

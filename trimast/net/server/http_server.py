"""An HTTP server with JSON errors, and limits on connections and request bodies."""

import asyncio
import select
import socket
import ssl
from collections.abc import Callable
from http import HTTPStatus
from typing import Any, Final

import structlog
from aiohttp import web
from aiohttp.typedefs import Handler

from trimast.model.addresses import join_host_port
from trimast.model.status import RECENT_LOG_PATH
from trimast.net.errors import CannotListen, ErrorCode, ErrorReason
from trimast.net.server.listen_policy import REFUSED_BY_BROWSERS
from trimast.net.server.listener import open_listener
from trimast.net.server.tls_listener import TlsListener
from trimast.process.logs import recent_messages

log = structlog.get_logger()

CONNECTIONS_MAX: Final = 2_000
FIRST_REQUEST_MAX_S: Final = 10.0
"""Timeout for the headers of the first request."""
IDLE_MAX_S: Final = 75.0
"""Idle timeout between two requests."""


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

    def on_connection_made(
        self, connection: asyncio.BaseProtocol, transport: asyncio.Transport
    ) -> None:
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
    async def middleware(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        self.mark_active(request.protocol)
        try:
            return await handler(request)
        finally:
            if request.protocol in self._transports:
                self._idle[request.protocol] = None

    def _least_used(self) -> asyncio.BaseProtocol:
        # The newest connection never sent a request either, but must get time to do so.
        if len(self._unused) > 1 or not self._idle:
            return next(iter(self._unused))
        return next(iter(self._idle))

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
        self._guard.on_connection_made(self, transport)

    def connection_lost(self, exc: BaseException | None) -> None:
        self._guard.lost(self)
        super().connection_lost(exc)

    def handle_error(
        self,
        request: web.BaseRequest,
        status: int = 500,
        exc: BaseException | None = None,
        message: str | None = None,
    ) -> web.StreamResponse:
        """Refuse a request that cannot be parsed, and so reaches no middleware, with JSON too."""
        if isinstance(exc, ConnectionError) and not is_client_connected(request):
            raise exc  # aiohttp then treats it as a disconnect, and logs no traceback.
        if status != HTTPStatus.BAD_REQUEST:
            return super().handle_error(request, status, exc, message)
        # The mistake is the client's, and aiohttp's message may quote its credentials.
        log.debug("http_request_malformed", peer=request.remote, error=type(exc).__name__)
        response = json_error(status, f"malformed HTTP request: {message}")
        response.force_close()
        return response


def guarded_connections(
    guard: ConnectionGuard, server: Any, idle_max_s: float = IDLE_MAX_S
) -> Callable[[], GuardedConnection]:
    return lambda: GuardedConnection(guard, server, idle_max_s)


JSON_LINES: Final = "application/x-ndjson"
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


def add_recent_log_route(app: web.Application) -> None:
    """Serve the last messages of this process's log, wherever the log itself is written."""

    async def recent_log(_request: web.Request) -> web.Response:
        return web.Response(
            body="".join(recent_messages).encode(errors="replace"), content_type="text/plain"
        )

    app.router.add_get(RECENT_LOG_PATH, recent_log)


def is_client_connected(request: web.BaseRequest) -> bool:
    """Return whether the connection is open. aiohttp does not tell a waiting handler of its end."""
    transport = request.transport
    if transport is None or transport.is_closing():
        return False
    connection = transport.get_extra_info("socket")
    if connection is None or connection.fileno() < 0:  # TLS learns of the end an iteration later.
        return False
    # The event loop reads a request before the end of its connection, even if both arrived long
    # ago. The kernel knows of the end already.
    poller = select.poll()
    poller.register(connection, select.POLLRDHUP)
    return not poller.poll(0)


def abort_connection(request: web.Request) -> None:
    """Close the connection at once, so that a truncated response does not look complete."""
    if request.transport is not None:
        request.transport.abort()


def json_error(
    status: int, message: str, code: ErrorCode | None = None, *, reason: ErrorReason | None = None
) -> web.Response:
    document = {"error": message, "code": code or ErrorCode.for_status(status)}
    if reason:
        document["reason"] = reason
    return web.json_response(document, status=status)


class HttpServer:
    """Serves `app` from `start` to `stop`.

    Args:
        port: 0 picks a free one that browsers accept; the attribute `port` has it after the start.
        connections_max: Concurrent connections; see `ConnectionGuard`. With `tls`, a quarter of
            them is for clients that have not completed their handshake.
        tls: None for plain HTTP.
        idle_max_s: Timeout between two requests on a connection.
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
        return join_host_port(self.host, self.port)

    def count_connections(self) -> int:
        return len(self._guard)

    async def start(self) -> None:
        """Start listening, or raise CannotListen."""
        if self.port in REFUSED_BY_BROWSERS:
            reason = "browsers refuse to open pages from this port (ERR_UNSAFE_PORT)"
            log.warning("http_port_unsafe", port=self.port, reason=reason)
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
        listener = open_listener("HTTP", self.host, self.port, BACKLOG)
        self._listening = await asyncio.get_running_loop().create_server(
            self._connections, sock=listener, backlog=BACKLOG
        )
        return int(listener.getsockname()[1])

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


@web.middleware
async def _errors_as_json(request: web.Request, handler: Handler) -> web.StreamResponse:
    try:
        return await handler(request)
    except web.HTTPRequestEntityTooLarge as error:
        return json_error(error.status, f"the body has more than {request.client_max_size} bytes")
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
        if request.writer.output_size > 0 and request.transport is not None:
            # A second response would become part of the body that is being streamed.
            request.transport.abort()
        return json_error(500, "internal error; see the log")


@web.middleware
async def _refuse_compressed(request: web.Request, handler: Handler) -> web.StreamResponse:
    encoding = request.headers.get("Content-Encoding", "identity")
    if encoding.lower() != "identity":
        return json_error(415, "the body of a request must not be compressed")
    return await handler(request)


async def _forbid_sniffing(_request: web.Request, response: web.StreamResponse) -> None:
    response.headers["X-Content-Type-Options"] = "nosniff"


ALL_BODIES_BYTES_MAX: Final = 64 * 1024 * 1024
UNFINISHED_BODIES_MAX: Final = 1_000
"""Half of the smallest connection limit of any server."""
BODY_MAX_S: Final = 30.0


class BodyRefused(Exception):
    """The body could not be read completely. The message is returned to the client."""

    def __init__(self, status: int, text: str) -> None:
        super().__init__(text)
        self.status = status


class _Body:
    def __init__(self, deadline: asyncio.Timeout) -> None:
        self.deadline = deadline
        self.data = bytearray()
        self.is_evicted = False


class BodyBudget:
    """When the budget is exceeded, the request without new data for the longest time is refused.

    Bodies that never end therefore make room for new ones. Refusing the newest request instead
    would let a few clients lock out all others.

    Args:
        bytes_max: The limit of the total size of all unfinished bodies.
        bodies_max: Number of unfinished bodies.
        body_max_s: Timeout for one body.
    """

    def __init__(
        self,
        *,
        bytes_max: int = ALL_BODIES_BYTES_MAX,
        bodies_max: int = UNFINISHED_BODIES_MAX,
        body_max_s: float = BODY_MAX_S,
    ) -> None:
        self._bytes_max = bytes_max
        self._bodies_max = bodies_max
        self._body_max_s = body_max_s
        self._unfinished: dict[_Body, None] = {}
        """Ordered by the time of their last data."""
        self._bytes_held = 0

    @property
    def bytes_held(self) -> int:
        return self._bytes_held

    async def read(self, request: web.Request) -> bytes:
        """Read a whole body.

        Raises:
            BodyRefused: It took too long (408), or the budget was exceeded (503).
            HTTPRequestEntityTooLarge
        """
        # A small body arrives with its headers, and needs no timer.
        timeout_s = None if request.content.is_eof() else self._body_max_s
        body = _Body(asyncio.timeout(timeout_s))
        try:
            async with body.deadline:
                self._unfinished[body] = None
                if len(self._unfinished) > self._bodies_max:
                    self._evict_oldest()
                while (data := await request.content.readany()) and not body.is_evicted:
                    self._add(body, data, request.client_max_size)
        except TimeoutError:
            if not body.is_evicted:
                text = f"The body was not received within {self._body_max_s:.0f} s"
                raise BodyRefused(408, text) from None
        finally:
            self._forget(body)
        if body.is_evicted:
            log.debug("http_body_given_up", peer=request.remote, path=request.path)
            raise BodyRefused(
                503,
                f"Too many unfinished requests (more than {self._bodies_max}, or {self._bytes_max}"
                " bytes), and this one had received no data for the longest time: send it again",
            )
        return bytes(body.data)

    def _add(self, body: _Body, data: bytes, one_bytes_max: int) -> None:
        body.data += data
        self._bytes_held += len(data)
        self._unfinished[body] = self._unfinished.pop(body)  # Move it to the end.
        if len(body.data) > one_bytes_max:
            raise web.HTTPRequestEntityTooLarge(one_bytes_max, len(body.data))
        while self._bytes_held > self._bytes_max:
            self._evict_oldest()

    def _evict_oldest(self) -> None:
        body = next(iter(self._unfinished))
        self._forget(body)
        body.is_evicted = True
        body.data.clear()  # Its reader only resumes in a later event loop iteration.
        if not body.deadline.expired():
            body.deadline.reschedule(asyncio.get_running_loop().time())

    def _forget(self, body: _Body) -> None:
        if body in self._unfinished:
            del self._unfinished[body]
            self._bytes_held -= len(body.data)


BODIES: Final = web.AppKey("bodies", BodyBudget)
"""The budget of an application, shared by all its handlers."""

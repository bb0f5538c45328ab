"""`trimast proxy` and `trimast web`: a port on this machine that adds the user's certificate."""

import asyncio
import json
import socket
import time
import uuid
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from types import SimpleNamespace
from typing import Any, Final, NoReturn

import aiohttp
import click
from aiohttp import web

from trimast.auth.local_users import LocalUsers
from trimast.cli.cluster.masters import master_rows
from trimast.cli.cluster.reports import find_required_balancer
from trimast.cli.connection import Masters, Target, masters_options, resolve_masters
from trimast.cli.errors import Failed, LeaderMissing, cli_errors, run_async
from trimast.cli.output import Row
from trimast.mesos.proxy.driver_api import DriverApi, serve_zookeeper
from trimast.mesos.proxy.liveness import MasterUnresponsive, await_while_responsive
from trimast.mesos.proxy.v1_api import V1Api
from trimast.mesos.zookeeper.server import ZooKeeperServer
from trimast.model.addresses import address_in, is_loopback, is_wildcard, join_host_port, local_host
from trimast.model.units import format_duration
from trimast.net.client.http_peer import HttpPeer
from trimast.net.client.responses import Link
from trimast.net.client.sessions import create_session
from trimast.net.errors import DO_NOT_FORWARD, REQUEST_ID_HEADER, CannotListen, NoLeader
from trimast.net.relay import run_until_first_done, whole_chunks
from trimast.net.server.http_guard import restrict_to_local_users
from trimast.net.server.http_server import (
    HttpServer,
    is_client_connected,
    json_error,
    new_application,
)
from trimast.net.server.origin_checks import CrossSiteGuard, HostNames, allow_cross_origin
from trimast.process.logs import set_up_logs

LOOPBACK: Final = "127.0.0.1"
PORT_DEFAULT: Final = 5080
CONNECT_TIMEOUT_S: Final = 2.0
REFRESH_INTERVAL_S: Final = 60.0
RETRY_S: Final = 0.2
IDLE_MAX_S: Final = 366 * 86_400.0
"""The idle timeout, which is long because libmesos drivers must never lose their connection."""
POLICY: Final = "Content-Security-Policy"
_KEEP_ALIVE: Final = {socket.TCP_KEEPIDLE: 5, socket.TCP_KEEPINTVL: 2, socket.TCP_KEEPCNT: 3}
"""TCP keepalive settings that detect a failed machine."""
_HOP_BY_HOP_HEADERS: Final = frozenset(
    {"connection", "content-length", "host", "keep-alive", "transfer-encoding", "upgrade"}
)
_BROWSER_HEADERS: Final = ("origin", "referer", "sec-")
"""Browser headers that name this port. The proxy checks them, and masters would reject them."""
_NOT_CONNECTED: Final = (aiohttp.ClientConnectorError, aiohttp.ServerTimeoutError)
_SAFE_METHODS: Final = frozenset({"GET", "HEAD", "OPTIONS"})

port_option = click.option(
    "--port",
    type=click.IntRange(0, 65_000),
    default=PORT_DEFAULT,
    show_default=True,
    help="Port for any available master. The following ports map to one master each.",
)


@click.command()
@port_option
@click.option(
    "--host",
    default=LOOPBACK,
    show_default=True,
    help="Listen address. Unless it is loopback, anyone who can reach it has your permissions.",
)
@click.option(
    "--zookeeper-port",
    type=click.IntRange(0, 65_535),
    help="Serve the ZooKeeper protocol here, so that frameworks discover this proxy.",
)
@masters_options
def proxy(port: int, host: str, zookeeper_port: int | None, target: Target) -> None:
    """Proxy the masters' HTTP API on 127.0.0.1 with your certificate, until interrupted.

    This is for Mesos frameworks and tools that accept only one address, have no certificates, or
    use the libmesos driver. Only processes of this Unix user and of root can use it.
    """
    if zookeeper_port is not None and (is_wildcard(host) or not _is_ipv4(host)):
        raise click.UsageError("--zookeeper-port needs an IPv4 address in --host to advertise")
    masters = resolve_masters(target, waits=True)
    run_async(lambda: _serve(masters, host, port, zookeeper_port))


@click.command("web")
@port_option
@click.option(
    "--link",
    is_flag=True,
    help="Instead, print a single-use link that logs any browser in with your permissions.",
)
@masters_options
def open_web(port: int, link: bool, target: Target) -> None:
    """Open the web UI of a cluster with certificates, through `trimast proxy`."""
    masters = resolve_masters(target, waits=True)
    if link:
        _print_link(masters)
    else:
        run_async(lambda: _serve(masters, LOOPBACK, port, opens=True))


def _print_link(masters: Masters) -> None:
    with cli_errors(), masters.api() as api:
        link: Link = api.write("POST", "/v1/links")
    click.echo(link["url"])
    click.echo(
        f"The link works once, within {format_duration(link['valid_ms'])}. Whoever opens it has "
        "your permissions.",
        err=True,
    )


async def _serve(
    masters: Masters,
    host: str,
    port: int,
    zookeeper_port: int | None = None,
    *,
    opens: bool = False,
) -> None:
    """Serve one port for any available master, and one port per master for the web UI."""
    known = await _addresses(masters)
    local_addresses: dict[str, str] = {}
    if balancer := await asyncio.to_thread(find_required_balancer, masters):
        direct = []
        forwarders = [Forwarder(masters, [balancer], local_addresses, is_balanced=True)]
    else:
        direct = list(known)
        forwarders = [Forwarder(masters, known, local_addresses)]
    forwarders += [Forwarder(masters, [address], local_addresses) for address in direct]
    servers = []
    for number, forwarder in enumerate(forwarders):
        # With port 0, the kernel chooses a free port for every server.
        server_port = port + number if port else 0
        servers.append(_server(forwarder, host, server_port, local_addresses))
    set_up_logs("info", as_json=False)
    detection: ZooKeeperServer | None = None
    try:
        for server in servers:
            await server.start()
        served = [join_host_port(local_host(host), server.port) for server in servers]
        local_addresses |= zip(["", *direct], served, strict=True)
        url = f"http://{served[0]}"
        click.echo(f"serving {balancer or ', '.join(known)} at {url}; stop with Ctrl-C", err=True)
        if zookeeper_port is not None:
            detection = await serve_zookeeper(host, servers[0].port, zookeeper_port)
        if opens:
            click.launch(url)
        await refresh_addresses(masters, known)
    except CannotListen as error:
        raise Failed(f"{error}; choose another --port") from error
    finally:
        if detection is not None:
            detection.stop()
        for forwarder, server in zip(forwarders, servers, strict=True):
            await forwarder.close()
            await server.stop()


async def _addresses(masters: Masters) -> list[str]:
    """Return the HTTP addresses of the masters. Raises Failed if there are none."""
    known = [row["http"] for row in await _wait_for_rows(masters) if row["http"]]
    if not known:
        raise LeaderMissing(f"no master is reachable at {', '.join(masters.addresses)}")
    return known


async def _wait_for_rows(masters: Masters) -> list[Row]:
    """Describe the masters. New ones refuse all users until their first election."""
    deadline_s = time.monotonic() + masters.timeout_s
    while time.monotonic() < deadline_s:
        with suppress(NoLeader):
            return await asyncio.to_thread(master_rows, masters)
        await asyncio.sleep(RETRY_S)
    return await asyncio.to_thread(master_rows, masters)


def _is_ipv4(host: str) -> bool:
    return address_in(host) is not None and ":" not in host


async def refresh_addresses(masters: Masters, known: list[str]) -> NoReturn:
    """Keep the HTTP addresses in `known` up to date, in place.

    Frameworks may use this process for months, during which all masters may be replaced.
    """
    while True:
        await asyncio.sleep(REFRESH_INTERVAL_S)
        try:
            rows = await asyncio.to_thread(master_rows, masters)
        except NoLeader:  # The masters may be waiting for a restore.
            continue
        members = [row for row in rows if row["http"]]
        if any(row["state"] != "unreachable" for row in members):
            known[:] = [row["http"] for row in members]
            masters = replace(masters, addresses=tuple(row["http"] for row in members))


def _server(
    forwarder: Forwarder, host: str, port: int, local_addresses: Mapping[str, str]
) -> HttpServer:
    app = new_application()
    if is_loopback(host):
        restrict_to_local_users(app, LocalUsers())

    def is_from_own_page(request: web.Request) -> bool:
        return request.headers.get("Origin", "").removeprefix("http://") in local_addresses.values()

    CrossSiteGuard(HostNames(host), is_trusted=is_from_own_page).mount(app)
    allow_cross_origin(app, is_from_own_page)
    DriverApi(forwarder.masters).mount(app)
    V1Api(forwarder.masters, forwarder.handle).mount(app)
    app.router.add_route("*", "/{path:.*}", forwarder.handle)
    return HttpServer(app, host=host, port=port, idle_max_s=IDLE_MAX_S)


class ResponseLost(Exception):
    """The connection closed after a request was sent. Another master may still apply it."""


class Forwarder:
    """Forwards requests to a reachable master, and follows redirects to the leader.

    Args:
        addresses: The HTTP addresses of the masters.
        local_addresses: The local address for each master. The web UI gets these instead of the
            real ones, which it could not use.
        is_balanced: The address is that of a load balancer, so followers must not redirect.
    """

    def __init__(
        self,
        masters: Masters,
        addresses: Sequence[str],
        local_addresses: Mapping[str, str],
        *,
        is_balanced: bool = False,
    ) -> None:
        self._is_balanced = is_balanced
        self._masters = masters
        self._addresses = addresses
        self._local_of = local_addresses
        self._last = ""
        self._unresponsive = ""
        timeout = aiohttp.ClientTimeout(total=None, sock_connect=CONNECT_TIMEOUT_S)
        tracing = aiohttp.TraceConfig()
        tracing.on_request_headers_sent.append(_record_sent)
        self._session = create_session(
            timeout=timeout,
            auto_decompress=False,
            skip_auto_headers=["Accept-Encoding"],  # Only the client knows what it can decode.
            cookie_jar=aiohttp.DummyCookieJar(),
            trace_configs=[tracing],
        )

    def masters(self) -> Iterator[HttpPeer]:
        """Yield the master that responded last first, and an unresponsive master last."""

        def rank(address: str) -> tuple[bool, bool]:
            return address == self._unresponsive, address != self._last

        for address in sorted(self._addresses, key=rank):
            yield self._masters.master_at(address)

    async def close(self) -> None:
        await self._session.close()

    async def handle(self, request: web.Request) -> web.StreamResponse:
        body = await request.read()
        failures: list[str] = []
        for master in self.masters():
            try:
                if web.WebSocketResponse().can_prepare(request):
                    return await self._connect(request, master)
                return await self._forward(request, master, body)
            except ResponseLost as lost:
                # The request may have crashed the master; see `ApiClient.write`.
                if request.method not in _SAFE_METHODS:
                    return json_error(502, str(lost))
                failures.append(str(lost))
            except (*_NOT_CONNECTED, MasterUnresponsive) as error:
                failures.append(f"{master}: {error}")
        return json_error(502, f"no master can be reached: {'; '.join(failures)}")

    def _rewrite_addresses(self, text: str) -> str:
        for address, local in self._local_of.items():
            if address:
                for scheme in ("http", "ws"):
                    text = text.replace(f"{scheme}s://{address}", f"{scheme}://{local}")
                text = text.replace(address, local)
        return text

    def _rewrite_message(self, text: str) -> str:
        """Let the web UI connect to the masters through this proxy, but show their addresses."""
        if '"masters"' not in text:
            return text
        message = json.loads(text)
        if message.get("type") != "masters":
            return text
        for master in message["masters"]:
            master["advertised"] = master["http"]
            master["http"] = self._rewrite_addresses(master["http"])
        return json.dumps(message)

    async def _forward(
        self, request: web.Request, master: HttpPeer, body: bytes
    ) -> web.StreamResponse:
        """Forward one request. Raises one of _NOT_CONNECTED, or ResponseLost."""
        upstream = await self._send(request, master, body)
        location = upstream.headers.get("Location", "")
        if upstream.status == 307 and "//" in location:
            upstream.release()
            master = self._masters.master_at(location.partition("//")[2].partition("/")[0])
            upstream = await self._send(request, master, body)
        self._last = master.address
        if self._unresponsive == master.address:
            self._unresponsive = ""
        headers = _without(upstream.headers, _HOP_BY_HOP_HEADERS)
        if POLICY in headers:
            headers[POLICY] = self._rewrite_addresses(headers[POLICY])
        if upstream.content_length == 0:
            return web.Response(status=upstream.status, headers=headers)
        response = web.StreamResponse(status=upstream.status, headers=headers)
        response.content_length = upstream.content_length
        async with upstream:
            _enable_keepalive(upstream)
            try:
                await response.prepare(request)
                has_length = upstream.content_length is not None
                pieces = upstream.content.iter_any() if has_length else whole_chunks(upstream)
                async for piece in pieces:
                    await response.write(piece)
            except aiohttp.ClientError:
                # Abort without completing the response, so that the client notices.
                if request.transport is not None:
                    request.transport.close()
            except ConnectionError:
                pass  # The client has disconnected.
        return response

    async def _send(
        self, request: web.Request, master: HttpPeer, body: bytes
    ) -> aiohttp.ClientResponse:
        headers = _without(request.headers, _HOP_BY_HOP_HEADERS)
        if not self._is_balanced:
            headers.update(DO_NOT_FORWARD)
        if request.method not in _SAFE_METHODS:
            # The masters see only this proxy, so they cannot tell that the client has given up.
            if not is_client_connected(request):
                raise ConnectionResetError
            if REQUEST_ID_HEADER not in request.headers:  # aiohttp may repeat a PUT or a DELETE.
                headers[REQUEST_ID_HEADER] = uuid.uuid4().hex
        sent: list[str] = []
        try:
            pending = self._session.request(
                request.method,
                master.url(request.path_qs),
                data=body or None,
                headers=headers,
                allow_redirects=False,
                trace_request_ctx=sent,
                **master.options,
            )
            return await await_while_responsive(self._session, master, pending)
        except MasterUnresponsive as error:
            self._unresponsive = master.address
            raise ResponseLost(
                f"{error}, so it is unknown whether the request was applied"
            ) from error
        except aiohttp.ClientError as error:
            if not sent:
                raise
            raise ResponseLost(
                f"{master} closed the connection, so it is unknown whether the request was applied"
            ) from error

    async def _connect(self, request: web.Request, master: HttpPeer) -> web.StreamResponse:
        """Proxy a WebSocket. Raises one of _NOT_CONNECTED, or MasterUnresponsive."""
        url = master.url(request.path_qs)
        connecting = self._session.ws_connect(url, max_msg_size=0, **master.options)
        async with await await_while_responsive(self._session, master, connecting) as upstream:
            self._last = master.address
            downstream = web.WebSocketResponse(max_msg_size=0)
            await downstream.prepare(request)
            try:
                await run_until_first_done(
                    _pump(downstream, upstream, str),
                    _pump(upstream, downstream, self._rewrite_message),
                )
            finally:
                await downstream.close()
        return downstream


async def _record_sent(_session: object, context: SimpleNamespace, params: Any) -> None:
    """Record that a request was sent. aiohttp's errors do not say so, as it retries itself."""
    if context.trace_request_ctx is not None:  # It is None for a WebSocket.
        context.trace_request_ctx.append(params.method)


async def _pump(source: Any, target: Any, rewrite: Callable[[str], str]) -> None:
    """Copy messages from one WebSocket to another."""
    async for message in source:
        if message.type is aiohttp.WSMsgType.TEXT:
            await target.send_str(rewrite(message.data))
        elif message.type is aiohttp.WSMsgType.BINARY:
            await target.send_bytes(message.data)


def _enable_keepalive(upstream: aiohttp.ClientResponse) -> None:
    """Enable TCP keepalive, because an idle stream cannot otherwise detect a failed machine."""
    connection = upstream.connection
    if connection is not None and connection.transport is not None:
        open_socket = connection.transport.get_extra_info("socket")
        open_socket.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        for option, value in _KEEP_ALIVE.items():
            open_socket.setsockopt(socket.IPPROTO_TCP, option, value)


def _without(headers: Any, names: frozenset[str]) -> dict[str, str]:
    return {
        name: text
        for name, text in headers.items()
        if name.lower() not in names and not name.lower().startswith(_BROWSER_HEADERS)
    }

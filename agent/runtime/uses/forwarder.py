"""The process that passes TCP connections on to the ready instances of services.

`python -m trimast.agent.runtime.uses.forwarder DIRECTORY` gets its listening Unix socket as stdin.
It outlives its agent, and then works from the last table. So it imports little, and never lazily.
"""

import asyncio
import os
import resource
import socket
import struct
import sys
import time
from collections.abc import Iterator
from contextlib import closing, suppress
from typing import Final, cast

import msgspec

from trimast.agent.launcher.processes import is_running
from trimast.agent.runtime.uses.table import LINE_BYTES_MAX, Binding, Route, Table
from trimast.model.addresses import address_in, split_host_port
from trimast.process.system_calls import close_other_files

WAIT_MAX_S: Final = 30.0
"""How long a new connection waits for an instance."""
CONNECT_MAX_S: Final = 2.0
"""This allows for one lost packet."""
RETRY_S: Final = 0.1
AVOID_S: Final = 10.0
"""For this long after it has failed, an address is tried last."""
RESOLVE_EVERY_S: Final = 30.0
KEEPER_CHECK_S: Final = 1.0
_BACKLOG: Final = 4096
_NOBODY: Final = 65_534
_IP_FREEBIND: Final = 15
_RESET_ON_CLOSE: Final = struct.pack("ii", 1, 0)
_KEEPALIVE: Final = {socket.TCP_KEEPIDLE: 15, socket.TCP_KEEPINTVL: 5, socket.TCP_KEEPCNT: 3}
"""A client that waits for a dead machine gets an error after 30 s."""


class End(asyncio.Protocol):
    """One side of a forwarded connection. It reads no faster than the other side can write."""

    transport: asyncio.Transport
    peer: End | None = None
    _has_eof = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        self.transport.pause_reading()

    def join(self, peer: End) -> None:
        self.peer = peer
        self.transport.resume_reading()

    def data_received(self, data: bytes) -> None:
        assert self.peer is not None
        self.peer.transport.write(data)

    def eof_received(self) -> bool:
        assert self.peer is not None
        self._has_eof = True
        if self.peer._has_eof:
            self.peer.transport.close()
            return False
        self.peer.transport.write_eof()
        return True

    def pause_writing(self) -> None:
        assert self.peer is not None
        self.peer.transport.pause_reading()

    def resume_writing(self) -> None:
        assert self.peer is not None
        self.peer.transport.resume_reading()

    def connection_lost(self, exc: Exception | None) -> None:
        if exc is not None and self.peer is not None:
            self.peer.reset()

    def reset(self) -> None:
        """Close with an error, so that a truncated stream does not look complete."""
        with suppress(OSError):
            connection = self.transport.get_extra_info("socket")
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
        self.transport.abort()


class ClientEnd(End):
    def __init__(self, listener: Listener) -> None:
        self._listener = listener

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        self._connecting = asyncio.create_task(self._connect())

    async def _connect(self) -> None:
        try:
            async with asyncio.timeout(WAIT_MAX_S):
                connection = await self._listener.connect()
            _, server = await asyncio.get_running_loop().create_connection(End, sock=connection)
        except OSError:
            self.reset()
            return
        server.join(self)
        self.join(server)


class Resolver:
    """Looks up the names of agents, and keeps the last result while a lookup fails."""

    def __init__(self) -> None:
        self._known: dict[str, tuple[float, list[str]]] = {}

    async def resolve(self, host: str) -> list[str]:
        if address := address_in(host):
            return [address]
        until_s, addresses = self._known.get(host, (0.0, []))
        if addresses and time.monotonic() < until_s:
            return addresses
        # Other connections use the old result meanwhile.
        self._known[host] = time.monotonic() + RESOLVE_EVERY_S, addresses
        with suppress(OSError, UnicodeError):
            async with asyncio.timeout(CONNECT_MAX_S if addresses else None):
                loop = asyncio.get_running_loop()
                found = await loop.getaddrinfo(host, None, type=socket.SOCK_STREAM)
            addresses = [str(entry[4][0]) for entry in found]
            self._known[host] = time.monotonic() + RESOLVE_EVERY_S, addresses
        return addresses


class Listener:
    """The port of a route."""

    server: asyncio.Server

    def __init__(self, resolver: Resolver) -> None:
        self._resolver = resolver
        self._addresses: tuple[str, ...] = ()
        self._failed_s: dict[str, float] = {}
        self._turn = 0

    async def open(self, route: Route) -> None:
        """Begin to listen. Raises OSError."""
        listener = socket.socket(_family_of(route.host))
        try:
            listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            # A bridge gets its address only with its first task.
            listener.setsockopt(socket.IPPROTO_IP, _IP_FREEBIND, 1)
            listener.bind((route.host, route.port))
            _configure(listener)
            self.server = await asyncio.get_running_loop().create_server(
                lambda: ClientEnd(self), sock=listener, backlog=_BACKLOG
            )
        except OSError:
            listener.close()
            raise

    def set_addresses(self, addresses: tuple[str, ...]) -> None:
        self._addresses = addresses
        self._failed_s = {key: at_s for key, at_s in self._failed_s.items() if key in addresses}

    async def connect(self) -> socket.socket:
        """Connect to the next instance that accepts, however long that takes."""
        while True:
            for address in self._list_in_turn():
                host, port = split_host_port(address)
                for ip_address in await self._resolver.resolve(host):
                    with suppress(OSError):
                        return await _connect(ip_address, port)
                self._failed_s[address] = time.monotonic()
            await asyncio.sleep(RETRY_S)

    def _list_in_turn(self) -> Iterator[str]:
        """Yield the addresses from the next one on, except those that leave meanwhile."""
        since_s = time.monotonic() - AVOID_S
        avoided = [address for address, at_s in self._failed_s.items() if at_s > since_s]
        preferred = [address for address in self._addresses if address not in avoided]
        self._turn += 1
        first = self._turn % max(1, len(preferred))
        for address in (*preferred[first:], *preferred[:first], *avoided):
            if address in self._addresses:
                yield address


def _family_of(ip_address: str) -> socket.AddressFamily:
    return socket.AF_INET6 if ":" in ip_address else socket.AF_INET


def _configure(connection: socket.socket) -> None:
    """Set the options of a connection, or of a listener from which connections inherit them."""
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    for option, value in _KEEPALIVE.items():
        connection.setsockopt(socket.IPPROTO_TCP, option, value)


async def _connect(ip_address: str, port: int) -> socket.socket:
    connection = socket.socket(_family_of(ip_address))
    try:
        if os.geteuid() == 0:  # A server on this machine may trust the owner of a socket.
            os.fchown(connection.fileno(), _NOBODY, -1)
        connection.setblocking(False)
        _configure(connection)
        async with asyncio.timeout(CONNECT_MAX_S):
            await asyncio.get_running_loop().sock_connect(connection, (ip_address, port))
    except BaseException:
        connection.close()
        raise
    return connection


class Forwarder:
    """Follows the tables of one agent after another."""

    def __init__(self) -> None:
        self._listeners: dict[str, Listener] = {}
        self._resolver = Resolver()
        self._keeper: tuple[int, int] | None = None

    async def serve(self, control: socket.socket) -> None:
        """Return when no task needs the forwarder any more."""
        control.setblocking(False)
        while True:
            try:
                async with asyncio.timeout(KEEPER_CHECK_S):
                    agent, _ = await asyncio.get_running_loop().sock_accept(control)
            except OSError:  # No agent has come, or no file can be opened.
                if self._keeper is not None and not is_running(*self._keeper):
                    return
                await asyncio.sleep(RETRY_S)
                continue
            with suppress(OSError, msgspec.DecodeError):
                await self._follow(agent)
            if not self._listeners:
                return

    async def _follow(self, agent: socket.socket) -> None:
        reader, writer = await asyncio.open_unix_connection(sock=agent, limit=LINE_BYTES_MAX)
        with closing(writer):
            while line := await reader.readline():
                bindings = await self.apply(msgspec.json.decode(line, type=Table))
                writer.write(msgspec.json.encode(bindings) + b"\n")

    async def apply(self, table: Table) -> list[Binding]:
        self._keeper = table.keeper or self._keeper
        for key in self._listeners.keys() - {route.key for route in table.routes}:
            self._listeners.pop(key).server.close()
        return [await self._bind(route) for route in table.routes]

    async def _bind(self, route: Route) -> Binding:
        listener = self._listeners.get(route.key) or Listener(self._resolver)
        listener.set_addresses(route.addresses)
        if route.key not in self._listeners:
            try:
                await listener.open(route)
            except OSError as error:
                return Binding(error=f"cannot listen on {route.host}: {error.strerror}")
            self._listeners[route.key] = listener
        return Binding(listener.server.sockets[0].getsockname()[1])


def main() -> None:
    os.chdir("/")
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    close_other_files()  # The agent's libraries may have left inheritable files.
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    asyncio.run(Forwarder().serve(socket.socket(fileno=sys.stdin.fileno())))


if __name__ == "__main__":
    main()

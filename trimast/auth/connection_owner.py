"""Asks the kernel which user owns the other end of a TCP connection on this machine.

It asks over netlink (inet_diag), which takes some microseconds and no privileges. Where that is not
available (a seccomp filter, a kernel without tcp_diag), it reads /proc/net/tcp and tcp6 instead,
which takes milliseconds on a machine with thousands of connections.
"""

import os
import socket
import struct
import sys
from collections.abc import Iterable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

type SocketAddress = tuple[str, int]
"""An IP address and a port."""

_ESTABLISHED: Final = 1
_LISTEN: Final = 10
_READABLE: Final = frozenset({_ESTABLISHED, 4, 5})
"""The states of a client that awaits a response. FIN_WAIT1 and FIN_WAIT2 follow a half-close."""
_MAPPED: Final = bytes(10) + b"\xff\xff"
"""Prefix of an IPv4 address in an IPv6 socket (::ffff:0:0/96)."""
_IPV4_BYTES: Final = 4
_LOOPBACK_IPV4: Final = 127
_LOOPBACK_IPV6: Final = bytes(15) + b"\x01"

# From linux/netlink.h, sock_diag.h and inet_diag.h.
_NETLINK_SOCK_DIAG: Final = 4
_SOCK_DIAG_BY_FAMILY: Final = 20
_NLM_F_REQUEST: Final = 0x1
_NLM_F_DUMP: Final = 0x300
_ANY: Final = 0xFFFF_FFFF
_HEADER: Final = struct.Struct("=IHHII")
_REQUEST: Final = struct.Struct("=BBBxI")
_PORTS: Final = struct.Struct("!HH")
_INTERFACE_AND_COOKIE: Final = struct.pack("=III", 0, _ANY, _ANY)
_REPLY: Final = struct.Struct("=BBxx4s16s16s12x12xII")
_REPLY_BYTES_MAX: Final = 65_536


class _Endpoints(NamedTuple):
    """Both ends of a connection, seen from one socket. Addresses are packed."""

    local: bytes
    local_port: int
    remote: bytes
    remote_port: int


class _Socket(NamedTuple):
    ends: _Endpoints
    state: int
    uid: int
    inode: int


class ConnectionOwners:
    """Looks up the owners of local sockets. Without `use_netlink`, it always reads /proc/net."""

    def __init__(self, *, use_netlink: bool = True) -> None:
        self._netlink = _Netlink.open() if use_netlink else None

    @property
    def uses_netlink(self) -> bool:
        return self._netlink is not None

    def uid(self, client: SocketAddress, server: SocketAddress) -> int | None:
        """Return the uid of the socket at `client` that is connected to `server`, or None.

        The kernel reports uid 0 for a socket that no process holds, which must not be mistaken for
        root. Such a socket has been closed or has not been accepted yet, and so it has no inode.
        """
        ends = _Endpoints(_packed(client[0]), client[1], _packed(server[0]), server[1])
        found = self._find(ends)
        if found is None or found.state not in _READABLE or found.inode == 0:
            return None
        return found.uid

    def uids_at(self, address: SocketAddress, *, with_connections: bool) -> set[int]:
        """Return the uids that listen on a local address.

        Args:
            with_connections: Include the owners of accepted connections. The kernel then scans all
                connections of the machine, which takes milliseconds.
        """
        states = {_LISTEN, _ESTABLISHED} if with_connections else {_LISTEN}
        return {found.uid for found in self._at_address(address, states)}

    def listeners_at(self, address: SocketAddress) -> dict[int, int]:
        """Return the uid of each socket that listens on a local address, by its inode."""
        return {found.inode: found.uid for found in self._at_address(address, {_LISTEN})}

    def _at_address(self, address: SocketAddress, states: set[int]) -> list[_Socket]:
        # A socket that is bound to 0.0.0.0 or :: may receive the connection, too.
        addresses = {_packed(address[0]), bytes(4), bytes(16)}
        return [
            found
            for found in self._at_port(address[1], states)
            if found.ends.local in addresses and found.state in states and found.inode
        ]

    def _at_port(self, port: int, states: set[int]) -> list[_Socket]:
        if self._netlink is not None:
            with suppress(OSError):
                return self._netlink.at_port(port, states)
        return list(_at_port_in_proc(port))

    def _find(self, ends: _Endpoints) -> _Socket | None:
        if self._netlink is not None:
            with suppress(OSError):
                return self._netlink.find(ends)
        at_port = _at_port_in_proc(ends.local_port)
        return next((found for found in at_port if found.ends == ends), None)


def is_over_loopback(client: SocketAddress) -> bool:
    """Return whether the peer has a loopback address."""
    address = _packed(client[0])
    return address == _LOOPBACK_IPV6 or (
        len(address) == _IPV4_BYTES and address[0] == _LOOPBACK_IPV4
    )


def _packed(host: str) -> bytes:
    """Return the packed address, converting IPv4-mapped IPv6 addresses to IPv4."""
    if ":" not in host:
        return socket.inet_pton(socket.AF_INET, host)
    return _unmapped(socket.inet_pton(socket.AF_INET6, host.partition("%")[0]))


def _unmapped(address: bytes) -> bytes:
    return address.removeprefix(_MAPPED)


class _Netlink:
    """An inet_diag client. It never blocks, since the kernel replies before `write` returns."""

    def __init__(self, netlink: socket.socket) -> None:
        self._descriptor = netlink.detach()
        self._sequence = 0

    def __del__(self) -> None:
        # Several servers share it and stop at different times, so garbage collection closes it.
        os.close(self._descriptor)

    @classmethod
    def open(cls) -> _Netlink | None:
        """Open a netlink socket, or return None if the kernel cannot find a test connection.

        Without tcp_diag, the kernel replies to every request that there is no such socket.
        """
        try:
            netlink = socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM, _NETLINK_SOCK_DIAG)
            netlink.setblocking(False)
            opened = cls(netlink)
            with (
                socket.create_server(("127.0.0.1", 0)) as server,
                socket.create_connection(server.getsockname()) as client,
            ):
                local = client.getsockname()
                remote = server.getsockname()
                found = opened.find(
                    _Endpoints(_packed(local[0]), local[1], _packed(remote[0]), remote[1])
                )
        except OSError:
            return None
        if found is None:
            return None
        return opened

    def find(self, ends: _Endpoints) -> _Socket | None:
        """Return the socket with these endpoints, or None. Raise OSError without a reply."""
        family = socket.AF_INET if len(ends.local) == _IPV4_BYTES else socket.AF_INET6
        self._send_request(family, _ANY, ends, flags=0)
        # Where there is no such connection, the kernel replies with a socket that listens there.
        found = next(self._replies(), None)
        if found is not None and found.ends == ends:
            return found
        return None

    def at_port(self, port: int, states: Iterable[int]) -> list[_Socket]:
        """Return all sockets with this local port. Raise OSError without a reply."""
        mask = sum(1 << state for state in states)
        found: list[_Socket] = []
        for family in (socket.AF_INET, socket.AF_INET6):
            self._send_request(family, mask, _Endpoints(b"", port, b"", 0), flags=_NLM_F_DUMP)
            found += self._replies()
        return found

    def _send_request(self, family: int, states: int, ends: _Endpoints, *, flags: int) -> None:
        self._sequence = (self._sequence + 1) % _ANY
        request = b"".join(
            (
                _REQUEST.pack(family, socket.IPPROTO_TCP, 0, states),
                _PORTS.pack(ends.local_port, ends.remote_port),
                ends.local.ljust(16, b"\0"),
                ends.remote.ljust(16, b"\0"),
                _INTERFACE_AND_COOKIE,
            )
        )
        size_bytes = _HEADER.size + len(request)
        flags |= _NLM_F_REQUEST
        header = _HEADER.pack(size_bytes, _SOCK_DIAG_BY_FAMILY, flags, self._sequence, 0)
        os.write(self._descriptor, header + request)

    def _replies(self) -> Iterator[_Socket]:
        """Yield sockets until the kernel reports the end of the list or an error."""
        while True:
            datagram = os.read(self._descriptor, _REPLY_BYTES_MAX)
            at = 0
            while at < len(datagram):
                size_bytes, kind, _, sequence, _ = _HEADER.unpack_from(datagram, at)
                if sequence == self._sequence:
                    if kind != _SOCK_DIAG_BY_FAMILY:
                        return
                    yield _socket_in(datagram, at + _HEADER.size)
                at += (size_bytes + 3) & ~3  # The next message begins at a multiple of 4.


def _socket_in(reply: bytes, at: int) -> _Socket:
    family, state, ports, local, remote, uid, inode = _REPLY.unpack_from(reply, at)
    local_port, remote_port = _PORTS.unpack(ports)
    ends = _Endpoints(
        _address_in(family, local), local_port, _address_in(family, remote), remote_port
    )
    return _Socket(ends, state, uid, inode)


def _address_in(family: int, padded: bytes) -> bytes:
    if family == socket.AF_INET:
        return padded[:_IPV4_BYTES]
    return _unmapped(padded)


def _at_port_in_proc(port: int) -> Iterator[_Socket]:
    """Yield all sockets with this local port from /proc/net."""
    wanted = f":{port:04X} "
    for name in ("tcp", "tcp6"):
        with suppress(OSError), Path("/proc/net", name).open(encoding="ascii") as table:
            for line in table:
                if wanted in line and (found := _socket_in_line(line)).ends.local_port == port:
                    yield found


def _socket_in_line(line: str) -> _Socket:
    _, local, remote, state, _, _, _, uid, _, inode, *_ = line.split()
    ends = _Endpoints(*_parse_proc_address(local), *_parse_proc_address(remote))
    return _Socket(ends, int(state, 16), int(uid), int(inode))


def _parse_proc_address(text: str) -> tuple[bytes, int]:
    """Parse an address of /proc/net: 32-bit words in host byte order, and a port."""
    words, _, port = text.partition(":")
    starts = range(0, len(words), 8)
    packed = b"".join(int(words[at : at + 8], 16).to_bytes(4, sys.byteorder) for at in starts)
    return _unmapped(packed), int(port, 16)

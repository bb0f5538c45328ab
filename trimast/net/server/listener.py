"""Opens and probes listening sockets, and finds the addresses of this machine."""

import errno
import socket
from collections.abc import Iterable
from contextlib import suppress
from typing import Any

from trimast.model.addresses import address_in, split_host_port
from trimast.net.errors import CannotListen, reason_of


def open_listener(what: str, host: str, port: int, backlog: int) -> socket.socket:
    """Return a non-blocking socket that listens on an IP address or a name; `::` includes IPv4.

    Args:
        what: The purpose of the port, for the error message.

    Raises:
        CannotListen: The host cannot be resolved, or the port cannot be bound.
    """
    try:
        family, address = _resolve(host, port)
        listener = socket.create_server(
            address, family=family, backlog=backlog, dualstack_ipv6=address_in(host) == "::"
        )
    except OSError as error:
        raise CannotListen(what, host, port, reason_of(error)) from error
    listener.setblocking(False)
    return listener


def resolve_host(host: str) -> str:
    """Return the IP address on which `open_listener` would listen, or raise OSError."""
    return str(_resolve(host, 0)[1][0])


def is_foreign_address(host: str) -> bool:
    """Return whether the host resolves to an address that this machine does not have."""
    try:
        family, address = _resolve(host, 0)
        with socket.socket(family, socket.SOCK_DGRAM) as probe:
            probe.bind(address)
    except OSError as error:
        return error.errno == errno.EADDRNOTAVAIL
    return False


def find_address_towards(hosts: Iterable[str]) -> str | None:
    """Return this machine's address on the route to the first host that has a route, or None."""
    for host in hosts:
        with suppress(OSError):
            family, address = _resolve(host, 1)
            with socket.socket(family, socket.SOCK_DGRAM) as probe:
                probe.connect(address)  # For UDP, this selects a route and sends nothing.
                return str(probe.getsockname()[0])
    return None


def _resolve(host: str, port: int) -> tuple[socket.AddressFamily, Any]:
    """Return the family and the socket address of a host, preferring IPv4. Raises OSError."""
    found = socket.getaddrinfo(host or "0.0.0.0", port, type=socket.SOCK_STREAM)
    family, _, _, _, address = min(found, key=lambda info: info[0] != socket.AF_INET)
    return family, address


def is_listening(address: str, timeout_s: float = 1.0) -> bool:
    """Return whether `host:port` accepts a TCP connection within the timeout."""
    try:
        with socket.create_connection(split_host_port(address), timeout_s):
            return True
    except OSError:
        return False

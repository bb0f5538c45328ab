"""Looks up the masters behind the DNS names of a cluster."""

import socket
from collections.abc import Iterable
from pathlib import Path

from trimast.auth.identity_directory import cluster_names_in, masters_in
from trimast.model.addresses import host_in, join_host_port, split_host_port


def resolve_address(address: str, family: int = socket.AF_UNSPEC) -> list[str]:
    """Return each `ip:port` of a `host:port`, or [] if the lookup fails. It may block."""
    host, port = split_host_port(address)
    try:
        found = socket.getaddrinfo(host, port, family, socket.SOCK_STREAM)
    except OSError, UnicodeError:
        return []
    return [join_host_port(str(socket_address[0]), port) for *_, socket_address in found]


def resolve_addresses(addresses: Iterable[str]) -> list[str]:
    """Replace each name that resolves by its addresses, so that a dead one delays no other."""
    resolved: list[str] = []
    for address in addresses:
        resolved += resolve_address(address) or [address]
    return list(dict.fromkeys(resolved))


def look_up_masters(identity: Path, protocol: str) -> list[str]:
    """Return the "http" or "grpc" addresses in DNS for an identity's cluster. It may block."""
    names = cluster_names_in(identity)
    if protocol != "http":
        # Masters from one template have the same ports as their predecessors.
        stored = filter(None, (master.get(protocol) for master in masters_in(identity).values()))
        ports = {split_host_port(address)[1] for address in stored}
        names = [join_host_port(host_in(name), port) for name in names for port in ports]
    return [address for name in names for address in resolve_address(name)]

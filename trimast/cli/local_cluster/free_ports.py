"""Finds free ports outside the kernel's ephemeral range."""

import socket
from collections.abc import Iterable
from pathlib import Path
from random import Random
from typing import Final

from trimast.cli.local_cluster.cluster_file import FIRST_TASK_PORT
from trimast.model.browser_ports import REFUSED_BY_BROWSERS

HOST: Final = "127.0.0.1"
_LOWEST: Final = 10_000
_EPHEMERAL_USUALLY: Final = (32_768, 60_999)


class NoFreePort(Exception):
    """All ports that were tried are in use."""


def free_ports(count: int, random: Random, taken: Iterable[int] = ()) -> list[int]:
    """`count` different ports.

    They are below the ephemeral range. The kernel could give a port of that range to an outgoing
    connection while a killed master is down, which then could not restart on its port. For the same
    reason, they are below the ports that agents give to tasks.

    Raises:
        NoFreePort: too few ports are free.
    """
    refused = set(taken)
    found: list[int] = []
    candidates = range(_LOWEST, max(_LOWEST + 1_000, min(FIRST_TASK_PORT, _ephemeral_first())))
    for port in random.sample(candidates, k=min(len(candidates), 1_000 + 10 * count)):
        if len(found) == count:
            break
        if port not in refused and is_free(port):
            found.append(port)
    if len(found) < count:
        raise NoFreePort(f"{count} free ports were wanted, {len(found)} found")
    return found


def usual_ports(masters: int, agents: int) -> list[int] | None:
    """The same ones each time, so that bookmarks and scrape configurations stay valid: for m1 5050
    (HTTP), 5052 (gRPC) and 5053 (Raft), for a1 5051, and for each further one 100 higher. Ten
    higher would be 5060 and 5061, from which browsers open no page.

    Returns:
        In the order of `free_ports`; None if one of them is in use.
    """
    ports = [port + 100 * number for number in range(masters) for port in (5050, 5052, 5053)]
    ports += [5051 + 100 * number for number in range(agents)]
    return ports if all(map(is_free, ports)) else None


def is_free(port: int) -> bool:
    """Whether a server can listen there, and browsers open its pages."""
    if port in REFUSED_BY_BROWSERS:
        return False
    with socket.socket(socket.AF_INET, socket.SOCK_STREAM) as probe:
        # Like servers, ignore connections in TIME_WAIT.
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((HOST, port))
        except OSError:
            return False
    return True


def _ephemeral_first() -> int:
    try:
        text = Path("/proc/sys/net/ipv4/ip_local_port_range").read_text(encoding="ascii")
    except OSError:
        return _EPHEMERAL_USUALLY[0]
    return int(text.split()[0])

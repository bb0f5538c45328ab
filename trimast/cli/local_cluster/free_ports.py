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
_EPHEMERAL_DEFAULT: Final = (32_768, 60_999)


class NoFreePort(Exception):
    """All ports that were tried are in use."""


def free_ports(count: int, random: Random, taken: Iterable[int] = ()) -> list[int]:
    """Return `count` distinct free ports below the ephemeral range and the task ports.

    Otherwise an outgoing connection or a task could take the port of a killed master, which then
    could not restart.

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
        raise NoFreePort(f"{count} free ports are needed, but only {len(found)} were found")
    return found


def default_ports(masters: int, agents: int) -> list[int] | None:
    """Return the default ports, or None if any of them is in use.

    Fixed ports keep bookmarks and scrape configurations valid. m1 gets 5050 (HTTP), 5052 (gRPC) and
    5053 (Raft), a1 gets 5051, and each further member adds 100. A step of 10 would reach 5060 and
    5061, which browsers block. The order is the one that `plan_cluster` expects.
    """
    ports = [port + 100 * number for number in range(masters) for port in (5050, 5052, 5053)]
    ports += [5051 + 100 * number for number in range(agents)]
    return ports if all(map(is_free, ports)) else None


def is_free(port: int) -> bool:
    """Return whether a server can listen on the port, and browsers allow it."""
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
        return _EPHEMERAL_DEFAULT[0]
    return int(text.split()[0])

"""Turns on TCP keepalives, so that the kernels notice a vanished peer.

They cost the process nothing, and a busy peer still answers them. gRPC has no option for them and
does not reveal its sockets, so these are found among the open files of the process.
"""

import os
import socket
from collections.abc import Callable
from contextlib import suppress
from typing import Final

IDLE_S: Final = 4
UNACKNOWLEDGED_MAX_MS: Final = (IDLE_S + 3) * 1_000
"""`TCP_USER_TIMEOUT`. The kernel counts it from the last packet, so this allows three probes."""


def enable_keepalive(
    connection: socket.socket,
    *,
    idle_s: int = IDLE_S,
    unacknowledged_max_ms: int = UNACKNOWLEDGED_MAX_MS,
) -> None:
    """Make the kernel probe an idle connection, and close it if the peer stops acknowledging."""
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, idle_s)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, 1)
    connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT, unacknowledged_max_ms)
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)


def keep_accepted_alive(port: int) -> None:
    """Enable keepalives on the listeners of this port, from which connections inherit them."""
    _enable_where(lambda connection: connection.getsockname()[1] == port)


def keep_dialed_alive(port: int) -> None:
    """Enable keepalives on the open connections to this port of any host."""
    _enable_where(lambda connection: connection.getpeername()[1] == port)


def _enable_where(is_wanted: Callable[[socket.socket], bool]) -> None:
    try:
        names = os.listdir("/proc/self/fd")
    except OSError:
        return  # The process is out of files. Pings find a vanished peer too, only later.
    for name in names:
        # Another thread may close the file, and a socket may have no peer.
        with suppress(OSError):
            if not os.readlink(f"/proc/self/fd/{name}").startswith("socket:"):
                continue
            connection = socket.socket(fileno=int(name))
            try:
                is_ip = connection.family in (socket.AF_INET, socket.AF_INET6)
                if is_ip and is_wanted(connection):
                    enable_keepalive(connection)
            finally:
                connection.detach()

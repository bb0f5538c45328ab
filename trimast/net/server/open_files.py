"""Raises the limit of open files, and divides it between the ports of a process."""

import resource
from typing import Final

from msgspec import Struct

from trimast.net.server.http_server import CONNECTIONS_MAX

OWN_FILES_MAX: Final = 512
"""Reserved for the log, snapshots and connections to other masters."""
GRPC_RESERVE: Final = 1_000
"""The gRPC connections that agents leave to frameworks, operators and other masters."""
REMEDY: Final = "raise the hard limit of open files (LimitNOFILE=, ulimit -Hn) on every master"
UNLIMITED_FILES: Final = 1_048_576
"""The limit to assume if the system has none."""


class ConnectionShares(Struct, frozen=True):
    """Connection limits of each port, so that no port uses up all open files.

    Attributes:
        limit: The limit of open files.
        other: The connections of the optional ports together.
    """

    limit: int
    grpc: int
    http: int
    other: int

    @property
    def agents(self) -> int:
        """The number of agents that leave room for other gRPC clients."""
        return self.grpc - min(GRPC_RESERVE, self.grpc // 4)


def raise_open_files_limit() -> int:
    """Raise the soft limit of open files to the hard limit, and return it."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft != hard and hard != resource.RLIM_INFINITY:
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    return resource.getrlimit(resource.RLIMIT_NOFILE)[0]


def share_open_files(
    open_files: int, *, http_max: int, agents_max: int = 0, other_max: int = 0
) -> ConnectionShares:
    """Divide the process's limit of open files between gRPC, HTTP and the optional ports.

    Args:
        agents_max: HTTP gives up a part of its share if this many agents do not fit otherwise.
    """
    if open_files == resource.RLIM_INFINITY:
        open_files = UNLIMITED_FILES
    for_clients = open_files - min(OWN_FILES_MAX, open_files // 4)
    other = min(other_max, for_clients // 16)
    beside_agents = for_clients - other - agents_max - agents_max // 10 - GRPC_RESERVE
    http = min(http_max, for_clients // 3, max(CONNECTIONS_MAX, beside_agents))
    return ConnectionShares(open_files, grpc=for_clients - http - other, http=http, other=other)


def http_connections_max() -> int:
    """Return the connection limit for each HTTP port of an agent.

    Agents do not raise their limit of open files, because tasks inherit it.
    """
    open_files, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return share_open_files(open_files, http_max=CONNECTIONS_MAX).http

"""Raises the limit of open files, and divides it between the ports of a process."""

import resource
from dataclasses import dataclass
from typing import Final

from trimast.net.http_server import CONNECTIONS_MAX

OWN_FILES_MAX: Final = 512
"""Reserved for the log, snapshots and connections to other masters."""
UNLIMITED_FILES: Final = 1_048_576
"""The limit to assume if the system has none."""


@dataclass(frozen=True, slots=True)
class ConnectionShares:
    """Connection limits of each port, so that no port uses up all open files."""

    grpc: int
    http: int


def raise_open_files_limit() -> int:
    """Raise the soft limit of open files to the hard limit, and return it."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft != hard and hard != resource.RLIM_INFINITY:
        resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    return resource.getrlimit(resource.RLIMIT_NOFILE)[0]


def share_open_files(open_files: int, *, http_max: int) -> ConnectionShares:
    """Divide the process's limit of open files between gRPC and at most `http_max` for HTTP."""
    if open_files == resource.RLIM_INFINITY:
        open_files = UNLIMITED_FILES
    for_clients = open_files - min(OWN_FILES_MAX, open_files // 4)
    http = min(http_max, for_clients // 3)
    return ConnectionShares(grpc=for_clients - http, http=http)


def http_connections_max() -> int:
    """Return the connection limit for each HTTP port of an agent.

    Agents do not raise their limit of open files, because tasks inherit it.
    """
    open_files, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    return share_open_files(open_files, http_max=CONNECTIONS_MAX).http

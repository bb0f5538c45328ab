"""The error of servers that cannot listen on their address."""

import errno
import os
import socket
from typing import Final

from trimast.model.addresses import join_host_port

_REMEDIES: Final = {
    errno.EADDRINUSE: "address already in use; stop the process that uses it (see `ss -ltnp`)",
    errno.EADDRNOTAVAIL: "this machine has no such address (see `ip address`); listen on one of "
    "its own addresses, or on 0.0.0.0",
    errno.EACCES: "permission denied; only root may use ports below 1024",
    errno.EAFNOSUPPORT: "IPv6 is disabled on this machine; use an IPv4 address",
}


class CannotListen(Exception):
    """A server cannot listen on its address."""

    def __init__(self, what: str, host: str, port: int, reason: str) -> None:
        super().__init__(f"cannot listen on {join_host_port(host, port)} for {what}: {reason}")


def reason_of(error: OSError) -> str:
    """Return why a server cannot listen, and the remedy if there is a known one."""
    if isinstance(error, socket.gaierror):
        return f"the name cannot be resolved ({error.strerror}); correct it, or use an IP address"
    if error.errno in _REMEDIES:
        return _REMEDIES[error.errno]
    return os.strerror(error.errno).lower() if error.errno else str(error)

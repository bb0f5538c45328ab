"""The error of servers that cannot listen on their address."""

import os


class CannotListen(Exception):
    """A server cannot listen on its address."""

    def __init__(self, what: str, host: str, port: int, reason: str) -> None:
        super().__init__(f"cannot listen on {host}:{port} for {what}: {reason}")


def reason_of(error: OSError) -> str:
    """Return the system's error message without errno and address."""
    return os.strerror(error.errno).lower() if error.errno else str(error)

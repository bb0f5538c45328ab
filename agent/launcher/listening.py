"""Locks the launcher's directory and creates its socket, which only its own user can open."""

import fcntl
import os
import socket
from typing import Final

from agent.launcher.wire import SOCKET_NAME

LOCK_NAME: Final = "lock"
_BACKLOG: Final = 16


class AnotherLauncher(Exception):
    """A launcher is already running in that folder."""


def lock_folder(path: str) -> int:
    """Lock the directory until this process exits, or raise AnotherLauncher or OSError."""
    os.makedirs(path, mode=0o700, exist_ok=True)
    lock = os.open(os.path.join(path, LOCK_NAME), os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    try:
        fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        os.close(lock)
        raise AnotherLauncher(path) from None
    return lock


def listen(path: str) -> socket.socket:
    """Create the socket, replacing that of an earlier launcher. Raises OSError.

    The caller must hold the lock. The socket gets its final name only once it accepts connections.
    """
    folder = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    # The path of a socket is limited to 107 bytes, that of a folder to 4095.
    short = f"/proc/self/fd/{folder}/{SOCKET_NAME}"
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    umask = os.umask(0o177)
    try:
        if os.path.lexists(f"{short}.new"):
            os.unlink(f"{short}.new")
        listener.bind(f"{short}.new")
        listener.listen(_BACKLOG)
        listener.setblocking(False)
        os.rename(f"{short}.new", short)
    except OSError:
        listener.close()
        raise
    finally:
        os.umask(umask)
        os.close(folder)
    return listener

"""Unix sockets in the agent's private directories, whose paths may be of any length."""

import errno
import os
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

_BACKLOG: Final = 16


def listen_on_unix_socket(path: str) -> socket.socket:
    """Listen on a socket in a directory that only the launcher's user can open. Raises OSError."""
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        with shorten_socket_path(path) as short_path:
            listener.bind(short_path)
        listener.listen(_BACKLOG)
        listener.setblocking(False)
    except OSError:
        listener.close()
        raise
    return listener


def receive_files(path: str, count: int) -> list[int]:
    """Wait for the descriptors that the agent passes with `offer_files`. Raises OSError."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as agent:
        with shorten_socket_path(path) as short_path:
            agent.connect(short_path)
        _, files, _, _ = socket.recv_fds(agent, 1, count)
    if len(files) != count:
        raise ConnectionResetError(errno.ECONNRESET, "the agent no longer offers its files")
    return files


@contextmanager
def shorten_socket_path(path: str) -> Iterator[str]:
    """Yield an equivalent path that fits into the 107 bytes of a socket's address.

    Raises:
        OSError: The directory cannot be opened.
    """
    parent, name = os.path.split(path)
    directory = os.open(parent, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        yield f"/proc/self/fd/{directory}/{name}"
    finally:
        os.close(directory)

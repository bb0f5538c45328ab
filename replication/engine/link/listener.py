"""Accepts connections to the Raft link.

`asyncio.Server` would do, but in Python 3.11 it leaks connections that it accepts while it closes.
"""

import asyncio
import socket
from collections.abc import Callable
from typing import Final

import structlog

from trimast.edge.listening import CannotListen, reason_of

log = structlog.get_logger(__name__)

_PAUSE_S: Final = 0.1


class Listener:
    """A TCP listener.

    Args:
        new_protocol: Called for each accepted connection.
        backlog: The maximum number of connections that wait to be accepted.
    """

    def __init__(self, new_protocol: Callable[[], asyncio.Protocol], *, backlog: int) -> None:
        self._new_protocol = new_protocol
        self._backlog = backlog
        self._listener: socket.socket | None = None
        self._accepting: set[asyncio.Task[object]] = set()

    def start(self, host: str, port: int) -> None:
        """Start listening. Raises `CannotListen` on failure."""
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        try:
            listener = socket.create_server((host, port), family=family, backlog=self._backlog)
        except OSError as error:
            raise CannotListen("other masters", host, port, reason_of(error)) from error
        self._listener = listener
        self._listener.setblocking(False)
        self._resume()

    def stop(self) -> None:
        if self._listener is not None:
            asyncio.get_running_loop().remove_reader(self._listener)
            self._listener.close()
            self._listener = None

    async def wait_stopped(self) -> None:
        """Wait until no connection is being accepted."""
        await asyncio.gather(*self._accepting, return_exceptions=True)

    def _accept(self) -> None:
        assert self._listener is not None
        loop = asyncio.get_running_loop()
        try:
            connection, _ = self._listener.accept()
        except (BlockingIOError, InterruptedError, ConnectionAbortedError):
            return
        except OSError as error:
            # The process is most likely out of file descriptors. Connections wait in the backlog.
            log.error("raft_accept_failed", error=str(error))
            loop.remove_reader(self._listener)
            loop.call_later(_PAUSE_S, self._resume)
            return
        connection.setblocking(False)
        task: asyncio.Task[object] = loop.create_task(
            loop.connect_accepted_socket(self._new_protocol, connection)
        )
        self._accepting.add(task)
        task.add_done_callback(self._accepting.discard)

    def _resume(self) -> None:
        if self._listener is not None:
            asyncio.get_running_loop().add_reader(self._listener, self._accept)

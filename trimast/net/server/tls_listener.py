"""A TCP listener that limits the number of unfinished TLS handshakes.

asyncio does not count connections until their TLS handshake is complete. This does, so that clients
without a certificate cannot use up the open files of the process.
"""

import asyncio
import socket
from collections.abc import Awaitable, Callable
from typing import Final

import structlog

from trimast.net.server.listener import open_listener
from trimast.process.background_tasks import BackgroundTasks
from trimast.process.fatal import start_critical_task

log = structlog.get_logger()

Serve = Callable[[socket.socket], Awaitable[object]]

BACKLOG: Final = 512
FIRST_BYTE_MAX_S: Final = 10.0
_PAUSE_S: Final = 0.1
_TLS_HANDSHAKE: Final = b"\x16"


class TlsListener:
    """Accepts connections, and passes on those that begin with a TLS handshake.

    Args:
        name: Name of the port in errors and logs, such as "HTTP".
        serve: Performs the handshake. It owns the connection, and closes it on errors.
        pending_max: Limit of unfinished handshakes. Beyond it, the oldest one is disconnected.
    """

    def __init__(self, name: str, serve: Serve, pending_max: int) -> None:
        self._pending_max = pending_max
        self._name = name
        self._serve = serve
        self._listener: socket.socket | None = None
        self._accepting: asyncio.Task[None] | None = None
        self._pending: dict[asyncio.Task[None], None] = {}
        self._tasks = BackgroundTasks()

    def start(self, host: str, port: int) -> int:
        """Start listening and return the port; 0 picks a free one. Raises CannotListen."""
        listener = open_listener(self._name, host, port, BACKLOG)
        self._listener = listener
        self._accepting = start_critical_task(self._accept(listener))
        return int(listener.getsockname()[1])

    async def stop(self) -> None:
        """Stop listening, and close the connections for which `serve` has not returned."""
        if self._accepting is None or self._listener is None:
            return
        tasks = {self._accepting, *self._tasks}
        for task in tasks:
            task.cancel()
        await asyncio.wait(tasks)
        self._listener.close()

    async def _accept(self, listener: socket.socket) -> None:
        loop = asyncio.get_running_loop()
        while True:
            try:
                connection, address = await loop.sock_accept(listener)
            except OSError as error:
                # Most likely out of descriptors. Connections stay in the backlog meanwhile.
                log.error("accept_failed", port=self._name, error=str(error))
                await asyncio.sleep(_PAUSE_S)
                continue
            task = self._tasks.start(self._handle_connection(connection, str(address[0])))
            self._pending[task] = None
            task.add_done_callback(self._forget_pending)
            if len(self._pending) > self._pending_max:
                next(iter(self._pending)).cancel()

    def _forget_pending(self, task: asyncio.Task[None]) -> None:
        self._pending.pop(task, None)

    async def _handle_connection(self, connection: socket.socket, host: str) -> None:
        is_served = False
        try:
            async with asyncio.timeout(FIRST_BYTE_MAX_S):
                is_served = await _speaks_tls(connection)
            if is_served:
                await self._serve(connection)
        except (TimeoutError, OSError) as error:
            log.debug("connection_failed", port=self._name, host=host, error=str(error))
        finally:
            if not is_served:
                connection.close()


async def _speaks_tls(connection: socket.socket) -> bool:
    """Return whether the client starts a TLS handshake. Raise OSError if it disconnects."""
    loop = asyncio.get_running_loop()
    is_readable = asyncio.Event()
    loop.add_reader(connection, is_readable.set)
    try:
        await is_readable.wait()
    finally:
        loop.remove_reader(connection)
    first = connection.recv(1, socket.MSG_PEEK)
    if not first:
        raise ConnectionResetError("closed before its first byte")
    return first == _TLS_HANDSHAKE

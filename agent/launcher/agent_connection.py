"""The launcher's connection to its agent. Sending never blocks."""

import socket
import struct
from typing import Final

from agent.launcher.log_line import log
from agent.launcher.messages import BadMessage, Order, Report
from agent.launcher.wire import ORDERS, FrameReader, to_frame

UNSENT_BYTES_MAX: Final = 16 * 1024 * 1024
"""The backlog at which a slow agent is disconnected. It then queries its tasks again."""
_READ_BYTES: Final = 256 * 1024
_CREDENTIALS: Final = struct.Struct("3i")
"""Pid, uid and gid of the peer, as the kernel returns them."""


def peer_pid(connection: socket.socket) -> int:
    """Return the pid of the process at the other end of a Unix socket."""
    credentials = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _CREDENTIALS.size)
    return int(_CREDENTIALS.unpack(credentials)[0])


class AgentConnection:
    """A non-blocking connection to the agent.

    Attributes:
        pid: The agent's pid.
    """

    def __init__(self, connection: socket.socket) -> None:
        connection.setblocking(False)
        self.connection = connection
        self.pid = peer_pid(connection)
        self.is_greeted = False
        self._reader = FrameReader(ORDERS)
        self._unsent = bytearray()

    @property
    def has_unsent(self) -> bool:
        return bool(self._unsent)

    def receive(self) -> list[Order] | None:
        """Return the orders received, or None if the agent disconnected or sent invalid data."""
        try:
            data = self.connection.recv(_READ_BYTES)
        except BlockingIOError:
            return []
        except OSError:
            return None
        if not data:
            return None
        try:
            return self._reader.feed(data)
        except BadMessage as error:
            log("invalid_message", error=str(error))
            return None

    def send(self, report: Report) -> None:
        try:
            self._unsent += to_frame(report)
        except BadMessage as error:  # A huge task list, which the agent can do without.
            log("report_not_sent", report=type(report).__name__, error=str(error))

    def flush(self) -> bool:
        """Send what the socket accepts. Return False if the agent is gone or reads too slowly."""
        while self._unsent:
            try:
                sent = self.connection.send(self._unsent)
            except BlockingIOError:
                return len(self._unsent) <= UNSENT_BYTES_MAX
            except OSError:
                return False
            del self._unsent[:sent]
        return True

    def close(self) -> None:
        self.connection.close()

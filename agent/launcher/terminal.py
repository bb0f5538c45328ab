"""Gives a task a terminal, and connects attached agents to it.

The process that the launcher has forked stays between the two. It copies what the task writes to
the task's `stdout` file and to attached agents, and ends as the task does. So the terminal works on
while agents and launchers are replaced.

Both processes are in one process group, so that signals to the group reach the task. The server of
the terminal blocks them.
"""

import fcntl
import os
import resource
import select
import signal
import socket
import struct
import termios
from contextlib import suppress
from typing import Final, NoReturn

from agent.launcher.messages import BadMessage, TerminalInput, TerminalMessage, TerminalResize
from agent.launcher.wire import TERMINAL_MESSAGES, FrameReader, to_frame
from trimast.edge.system_calls import pidfd_open

TYPED_BYTES_MAX: Final = 64 * 1024
"""Input is not read from agents while the task has this much left to read."""
SHOWN_BYTES_MAX: Final = 64 * 1024
"""Recent output, which an agent receives when it attaches."""
UNSENT_BYTES_MAX: Final = 1024 * 1024
"""An agent that is further behind is disconnected: the task must not wait for it."""
REST_BYTES_MAX: Final = 1024 * 1024
REST_TIMEOUT_S: Final = 1.0
"""Bounds for the output after the task has ended: other processes of it may write for ever."""

_PIECE_BYTES: Final = 32 * 1024
_BACKLOG: Final = 16


def typed(data: bytes) -> bytes:
    """The message with input for the task."""
    return to_frame(TerminalInput(data))


def resized(rows: int, columns: int) -> bytes:
    """The message that changes the size of the terminal."""
    return to_frame(TerminalResize(rows, columns))


def listen_for_agents(path: str) -> socket.socket:
    """Only for the launcher's user, since only that can open the folder. Raises OSError."""
    place, name = os.path.split(path)
    folder = os.open(place, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    listener = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
    try:
        # The path of a socket is limited to 107 bytes, that of a folder to 4095.
        listener.bind(f"/proc/self/fd/{folder}/{name}")
        listener.listen(_BACKLOG)
        listener.setblocking(False)
    except OSError:
        listener.close()
        raise
    finally:
        os.close(folder)
    return listener


def run_in_terminal(size: tuple[int, int], listener: socket.socket, errors: int) -> None:
    """Returns in a child whose stdin, stdout and stderr are the terminal. Raises OSError.

    Args:
        size: rows and columns.
        errors: the pipe for errors, which only the child keeps: see `spawning.py`.
    """
    if os.getsid(0) != os.getpid():
        os.setsid()  # Only the leader of a session can give it a terminal.
    terminal, task_end = os.openpty()
    set_size(terminal, *size)
    fcntl.ioctl(task_end, termios.TIOCSCTTY, 0)
    blocked_before = signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
    task = os.fork()
    if task == 0:
        for place in range(3):
            os.dup2(task_end, place)
        signal.pthread_sigmask(signal.SIG_SETMASK, blocked_before)
        return
    os.close(errors)
    os.set_blocking(terminal, False)
    TerminalServer(terminal, listener, pidfd_open(task)).serve()
    _end_like(task)


def set_size(terminal: int, rows: int, columns: int) -> None:
    """Raises OSError."""
    fcntl.ioctl(terminal, termios.TIOCSWINSZ, struct.pack("HHHH", rows, columns, 0, 0))


class _Attached:
    """An agent that is attached, with the output that it has not read yet."""

    def __init__(self, connection: socket.socket, shown: bytes) -> None:
        self.connection = connection
        self.messages = FrameReader(TERMINAL_MESSAGES)
        self.unsent = bytearray(shown)


class TerminalServer:
    """
    Args:
        terminal: the end that receives what the task writes. It does not block.
        task: a pidfd.
    """

    def __init__(self, terminal: int, listener: socket.socket, task: int) -> None:
        self._terminal = terminal
        self._listener = listener
        self._task = task
        self._typed = bytearray()
        self._shown = bytearray()
        self._attached: dict[int, _Attached] = {}

    def serve(self) -> None:
        """Runs until the task has ended, and its output is copied."""
        has_ended = False
        while not has_ended:
            ready = dict(self._wait())
            has_ended = self._task in ready
            if self._listener.fileno() in ready:
                self._accept()
            for file, attached in list(self._attached.items()):
                if ready.get(file, 0) & ~select.POLLOUT:
                    self._receive(attached)
            self._type()
            self._copy(REST_BYTES_MAX if has_ended else _PIECE_BYTES)
            for attached in list(self._attached.values()):
                self._send(attached)
        for attached in self._attached.values():
            with suppress(OSError):
                attached.connection.settimeout(REST_TIMEOUT_S)
                attached.connection.sendall(attached.unsent)

    def _wait(self) -> list[tuple[int, int]]:
        poll = select.poll()
        poll.register(self._task, select.POLLIN)
        poll.register(self._listener, select.POLLIN)
        poll.register(self._terminal, select.POLLIN | (select.POLLOUT if self._typed else 0))
        reading = select.POLLIN if len(self._typed) < TYPED_BYTES_MAX else 0
        for file, attached in self._attached.items():
            poll.register(file, reading | (select.POLLOUT if attached.unsent else 0))
        return poll.poll()

    def _accept(self) -> None:
        with suppress(OSError):
            connection, _ = self._listener.accept()
            connection.setblocking(False)
            self._attached[connection.fileno()] = _Attached(connection, bytes(self._shown))

    def _receive(self, attached: _Attached) -> None:
        try:
            data = attached.connection.recv(_PIECE_BYTES)
            messages = attached.messages.feed(data)
            for message in messages:
                self._follow(message)
        except BlockingIOError:
            return
        except (OSError, BadMessage, struct.error):
            data = b""
        if not data:
            self._detach(attached)

    def _follow(self, message: TerminalMessage) -> None:
        match message:
            case TerminalInput():
                self._typed += message.data
            case TerminalResize():
                set_size(self._terminal, message.rows, message.columns)

    def _type(self) -> None:
        with suppress(OSError):
            while self._typed:
                del self._typed[: os.write(self._terminal, self._typed)]

    def _copy(self, bytes_max: int) -> None:
        copied = 0
        while copied < bytes_max:
            try:
                data = os.read(self._terminal, _PIECE_BYTES)
            except OSError:
                return  # There is nothing to read.
            copied += len(data)
            with suppress(OSError):  # The task runs on if its disk is full.
                os.write(1, data)
            self._shown += data
            del self._shown[:-SHOWN_BYTES_MAX]
            for attached in self._attached.values():
                attached.unsent += data

    def _send(self, attached: _Attached) -> None:
        try:
            while attached.unsent:
                del attached.unsent[: attached.connection.send(attached.unsent)]
        except BlockingIOError:
            if len(attached.unsent) > UNSENT_BYTES_MAX:
                self._detach(attached)
        except OSError:
            # It has left, but what it has typed may still have to be read. `_receive` detaches it.
            attached.unsent.clear()

    def _detach(self, attached: _Attached) -> None:
        del self._attached[attached.connection.fileno()]
        attached.connection.close()


def _end_like(task: int) -> NoReturn:
    code = os.waitstatus_to_exitcode(os.waitpid(task, 0)[1])
    if code < 0:
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        if -code != signal.SIGKILL:
            signal.signal(-code, signal.SIG_DFL)
        os.kill(os.getpid(), -code)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, {-code})
    os._exit(code if code >= 0 else 128 - code)

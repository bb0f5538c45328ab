"""Gives a task a pseudo-terminal, and connects attached agents to it.

The process that the launcher forked acts as the terminal server. It copies the task's output to the
task's `stdout` file and to attached agents, and exits with the task's status. The terminal
therefore keeps working while agents and launchers restart.

Both processes are in one process group, so that signals to the group reach the task. The terminal
server blocks them.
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

from trimast.agent.launcher.messages import (
    BadMessage,
    TerminalInput,
    TerminalMessage,
    TerminalResize,
)
from trimast.agent.launcher.output_file import OutputFile, check_outputs
from trimast.agent.launcher.wire import TERMINAL_MESSAGES, FrameReader, to_frame
from trimast.process.system_calls import pidfd_open

INPUT_BYTES_MAX: Final = 64 * 1024
"""The amount of pending input at which the server stops reading from agents."""
SCROLLBACK_BYTES_MAX: Final = 64 * 1024
"""The amount of recent output that an agent receives when it attaches."""
UNSENT_BYTES_MAX: Final = 1024 * 1024
"""The backlog at which an agent is disconnected, because the task must not wait for it."""
DRAIN_BYTES_MAX: Final = 1024 * 1024
DRAIN_TIMEOUT_S: Final = 1.0
"""Limits on draining output after the task exits, since its other processes may write forever."""

_CHUNK_BYTES: Final = 32 * 1024


def input_frame(data: bytes) -> bytes:
    """Return the frame that sends input to the task."""
    return to_frame(TerminalInput(data))


def resize_frame(rows: int, columns: int) -> bytes:
    """Return the frame that resizes the terminal."""
    return to_frame(TerminalResize(rows, columns))


def run_in_terminal(size: tuple[int, int], listener: socket.socket, errors: int) -> None:
    """Fork, and return in a child whose standard streams are the terminal. Raises OSError.

    Args:
        size: The rows and columns.
        errors: The error pipe, which only the child keeps open; see `fork.py`.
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
    output = OutputFile(1, "stdout")
    TerminalServer(terminal, listener, pidfd_open(task), output).serve()
    exit_like(check_outputs(wait_for_exit(task), [output]))


def set_size(terminal: int, rows: int, columns: int) -> None:
    """Set the window size of a terminal. Raises OSError."""
    fcntl.ioctl(terminal, termios.TIOCSWINSZ, struct.pack("HHHH", rows, columns, 0, 0))


class _Attachment:
    """An agent that is attached, with the output that it has not read yet."""

    def __init__(self, connection: socket.socket, scrollback: bytes) -> None:
        self.connection = connection
        self.messages = FrameReader(TERMINAL_MESSAGES)
        self.unsent = bytearray(scrollback)


class TerminalServer:
    """Relays data between a task's terminal and attached agents.

    Args:
        terminal: The non-blocking master side of the pseudo-terminal.
        task: A pidfd of the task.
    """

    def __init__(
        self, terminal: int, listener: socket.socket, task: int, output: OutputFile
    ) -> None:
        self._output = output
        self._terminal = terminal
        self._listener = listener
        self._task = task
        self._input = bytearray()
        self._scrollback = bytearray()
        self._attached: dict[int, _Attachment] = {}

    def serve(self) -> None:
        """Run until the task has exited and its output is copied."""
        has_exited = False
        while not has_exited:
            ready = dict(self._wait())
            has_exited = self._task in ready
            if self._listener.fileno() in ready:
                self._accept()
            for file, attached in list(self._attached.items()):
                if ready.get(file, 0) & ~select.POLLOUT:
                    self._receive(attached)
            self._write_input()
            bytes_max = DRAIN_BYTES_MAX if has_exited else _CHUNK_BYTES
            self._copy(bytes_max)
            for attached in list(self._attached.values()):
                self._send(attached)
        for attached in self._attached.values():
            with suppress(OSError):
                attached.connection.settimeout(DRAIN_TIMEOUT_S)
                attached.connection.sendall(attached.unsent)

    def _wait(self) -> list[tuple[int, int]]:
        poll = select.poll()
        poll.register(self._task, select.POLLIN)
        poll.register(self._listener, select.POLLIN)
        terminal_events = select.POLLIN
        if self._input:
            terminal_events |= select.POLLOUT
        poll.register(self._terminal, terminal_events)
        # Clients are not read while the input buffer is full, which slows them down.
        reading = select.POLLIN if len(self._input) < INPUT_BYTES_MAX else 0
        for file, attached in self._attached.items():
            events = reading
            if attached.unsent:
                events |= select.POLLOUT
            poll.register(file, events)
        return poll.poll()

    def _accept(self) -> None:
        with suppress(OSError):
            connection, _ = self._listener.accept()
            connection.setblocking(False)
            self._attached[connection.fileno()] = _Attachment(connection, bytes(self._scrollback))

    def _receive(self, attached: _Attachment) -> None:
        try:
            data = attached.connection.recv(_CHUNK_BYTES)
            messages = attached.messages.feed(data)
            for message in messages:
                self._handle(message)
        except BlockingIOError:
            return
        except OSError, BadMessage, struct.error:
            data = b""
        if not data:
            self._detach(attached)

    def _handle(self, message: TerminalMessage) -> None:
        match message:
            case TerminalInput():
                self._input += message.data
            case TerminalResize():
                set_size(self._terminal, message.rows, message.columns)

    def _write_input(self) -> None:
        with suppress(OSError):
            while self._input:
                del self._input[: os.write(self._terminal, self._input)]

    def _copy(self, bytes_max: int) -> None:
        copied = 0
        while copied < bytes_max:
            try:
                data = os.read(self._terminal, _CHUNK_BYTES)
            except OSError:
                return  # There is nothing to read.
            copied += len(data)
            self._output.write(data)
            self._scrollback += data
            del self._scrollback[:-SCROLLBACK_BYTES_MAX]
            for attached in self._attached.values():
                attached.unsent += data

    def _send(self, attached: _Attachment) -> None:
        try:
            while attached.unsent:
                del attached.unsent[: attached.connection.send(attached.unsent)]
        except BlockingIOError:
            if len(attached.unsent) > UNSENT_BYTES_MAX:
                self._detach(attached)
        except OSError:
            # The agent is gone, but its input may still be unread. `_receive` detaches it.
            attached.unsent.clear()

    def _detach(self, attached: _Attachment) -> None:
        del self._attached[attached.connection.fileno()]
        attached.connection.close()


def wait_for_exit(child: int) -> int:
    """Return the exit code of a child, or the negated number of the signal that killed it."""
    return os.waitstatus_to_exitcode(os.waitpid(child, 0)[1])


def exit_like(code: int) -> NoReturn:
    """Terminate this process with a result of `wait_for_exit`."""
    if code < 0:
        resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
        if -code != signal.SIGKILL:
            signal.signal(-code, signal.SIG_DFL)
        os.kill(os.getpid(), -code)
        signal.pthread_sigmask(signal.SIG_UNBLOCK, {-code})
        os._exit(128 - code)  # This process has survived the signal, so report it as a shell does.
    os._exit(code)

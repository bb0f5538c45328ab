"""Feeds the stdin of a task, and copies its output to files that its job names.

As for a terminal (see `terminal.py`), the process that the launcher forked stays as the task's
parent, and exits with the task's status. This relay has the task's user, so it can open only the
files that the task could open. It holds the write end of stdin, so the task never sees EOF merely
because a client or the agent has crashed.

An agent sends each chunk of input on a new connection. Chunks carry their offset in the stream, so
a chunk that is sent twice is passed on once.
"""

import fcntl
import os
import select
import signal
import socket
import struct
from contextlib import suppress
from typing import Final, NoReturn

from trimast.agent.launcher.launch import ExplainedError
from trimast.agent.launcher.messages import StartTask
from trimast.agent.launcher.namespaces import STOP_SIGNALS
from trimast.agent.launcher.output_file import OutputFile, check_outputs
from trimast.agent.launcher.terminal import exit_like, wait_for_exit
from trimast.model.jobs.start_error import StartError
from trimast.process.system_calls import pidfd_open

INPUT_HEADER: Final = struct.Struct("!QI?")
"""Precedes a chunk of input: its offset, its length, and whether EOF follows it."""
INPUT_RECEIPT: Final = struct.Struct("!Q?")
"""The response to a chunk: the bytes received in total, and whether stdin is closed."""
REQUEST_TIMEOUT_S: Final = 5.0
_ALL_SIGNALS: Final = tuple(map(int, signal.valid_signals()))
_CHUNK_BYTES: Final = 64 * 1024
_OUTPUT: Final = os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_APPEND | os.O_NOCTTY | os.O_CLOEXEC


def run_behind_relay(
    program: str, order: StartTask, listener: socket.socket | None, errors: int
) -> NoReturn:
    """Start a program whose standard streams lead to this process. Raises OSError if it cannot.

    Args:
        errors: The error pipe, which is closed once the program runs; see `fork.py`.
    """
    streams = order.streams
    assert streams is not None
    ends: dict[int, int] = {}
    copies: list[OutputCopy] = []
    error = "" if streams.error == streams.output else streams.error
    for path, stream in ((streams.output, 1), (error, 2)):
        is_merged = stream == 2 and bool(streams.output) and not error
        if path or (streams.has_pipes and not is_merged):
            source, ends[stream] = os.pipe()
            copies.append(OutputCopy(source, stream, path))
    if streams.output and not error:
        ends[2] = ends[1]  # Only a shared pipe keeps the order of the two streams.
    feed = None
    if listener is not None:
        ends[0], target = os.pipe()
        feed = InputFeed(listener, target)
    blocked_before = signal.pthread_sigmask(signal.SIG_BLOCK, _ALL_SIGNALS)
    try:
        # A second fork of the launcher would take longer than most short programs.
        task = os.posix_spawn(  # noqa: TID251 - It stays in the session of this process.
            program,
            order.arguments,
            order.environment,
            file_actions=[(os.POSIX_SPAWN_DUP2, end, stream) for stream, end in ends.items()],
            setsigmask=blocked_before,
        )
    except Exception:
        signal.pthread_sigmask(signal.SIG_SETMASK, blocked_before)
        raise
    for file in {errors, *ends.values()}:
        os.close(file)
    _serve(pidfd_open(task), feed, copies)
    if signal.sigpending().intersection(STOP_SIGNALS):
        # A shell dies of a stop at once. A closed pipe would abort the save of its program.
        _copy_until_closed(copies)
    outputs = [output for copy in copies for output in copy.outputs]
    exit_like(check_outputs(wait_for_exit(task), outputs))


def _serve(task: int, feed: InputFeed | None, copies: list[OutputCopy]) -> None:
    """Run until the task has exited and its output is copied."""
    while True:
        poll = select.poll()
        for file in (task, *(copy.source for copy in copies if copy.is_open)):
            poll.register(file, select.POLLIN)
        if feed is not None:
            feed.register(poll)
        has_exited = task in dict(poll.poll())
        for copy in copies:
            copy.advance()
        if has_exited:
            return
        if feed is not None:
            feed.advance()


def _copy_until_closed(copies: list[OutputCopy]) -> None:
    while sources := [copy.source for copy in copies if copy.is_open]:
        select.select(sources, [], [])
        for copy in copies:
            copy.advance()


class OutputCopy:
    """Copies a pipe to the task's own output file and to another file. Raises OSError.

    Args:
        stream: The file descriptor of `stdout` or `stderr` in the sandbox.
        path: The other file, which is truncated, or "" for none. Missing directories are created.
    """

    def __init__(self, source: int, stream: int, path: str) -> None:
        self.source = source
        self.is_open = True
        self.outputs = [OutputFile(stream, "stdout" if stream == 1 else "stderr")]
        os.set_blocking(source, False)
        if not path:
            return
        try:
            os.makedirs(os.path.dirname(path) or ".", exist_ok=True)
            file = os.open(path, _OUTPUT, 0o666)
        except OSError as error:
            message = f"cannot write the output file {path}: {error.strerror}"
            raise ExplainedError(message, StartError.OUTPUT_FILE) from None
        # A stream of the sandbox would otherwise get all data twice.
        if not any(os.path.sameopenfile(file, standard_stream) for standard_stream in (1, 2)):
            self.outputs.append(OutputFile(file, path, allows_gaps=False))

    def advance(self) -> None:
        """Copy all that is in the pipe now."""
        try:
            data = os.read(self.source, fcntl.fcntl(self.source, fcntl.F_GETPIPE_SZ))
        except BlockingIOError:
            return
        self.is_open = bool(data)
        for output in self.outputs:
            output.write(data)


class InputFeed:
    """Passes chunks from agents to the task's stdin, and confirms each when the pipe has taken it.

    Args:
        listener: A non-blocking socket.
        target: The write end of the task's stdin.
    """

    def __init__(self, listener: socket.socket, target: int) -> None:
        self._listener = listener
        self._target: int | None = target
        self._pending = bytearray()
        self._received = 0
        self._has_all = False
        self._sender: socket.socket | None = None
        os.set_blocking(target, False)

    def register(self, poll: select.poll) -> None:
        poll.register(self._listener, select.POLLIN)
        if self._pending and self._target is not None:
            poll.register(self._target, select.POLLOUT)

    def advance(self) -> None:
        """Do all that is possible without waiting for the task."""
        with suppress(OSError, struct.error):  # No agent is waiting, or it has disconnected.
            self._receive()
        self._write()
        if self._sender is not None and not self._pending:
            with self._sender, suppress(OSError):
                self._sender.sendall(INPUT_RECEIPT.pack(self._received, self._target is None))
            self._sender = None

    def _receive(self) -> None:
        sender, _ = self._listener.accept()
        if self._sender is not None:
            self._sender.close()
        self._sender = sender
        sender.settimeout(REQUEST_TIMEOUT_S)
        with sender.makefile("rb") as request:
            offset, length, is_last = INPUT_HEADER.unpack(request.read(INPUT_HEADER.size))
            data = request.read(length)
        is_next = offset <= self._received <= offset + length
        if is_next and len(data) == length and not self._pending and self._target is not None:
            self._pending += data[self._received - offset :]
            self._received = offset + length
            self._has_all = is_last

    def _write(self) -> None:
        if self._target is None:
            return
        try:
            while self._pending:
                del self._pending[: os.write(self._target, self._pending[:_CHUNK_BYTES])]
        except BlockingIOError:
            return
        except BrokenPipeError:  # The task has closed its stdin.
            self._pending.clear()
            self._has_all = True
        if self._has_all:
            os.close(self._target)
            self._target = None

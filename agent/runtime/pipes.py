"""Pipes and terminals for the commands that run in tasks."""

import asyncio
import fcntl
import os
import pty
import struct
import termios
from collections.abc import Callable
from contextlib import suppress
from typing import Final

from msgspec import Struct

CHUNK_BYTES: Final = 32 * 1024
END_OF_INPUT: Final = b"\x04"
"""Ctrl-D, which signals EOF on a terminal."""


class Pipes(Struct):
    """The agent's ends of a command's standard streams.

    Attributes:
        stderr: Empty if there is a terminal, which has only one output.
        terminal: The terminal's file descriptor; -1 if there is none, or it is closed.
    """

    stdin: asyncio.StreamWriter
    stdout: asyncio.StreamReader
    stderr: asyncio.StreamReader
    transports: list[asyncio.BaseTransport]
    terminal: int = -1

    def close(self) -> None:
        for transport in self.transports:
            transport.close()
        if self.terminal != -1:
            os.close(self.terminal)
            self.terminal = -1

    async def read(self) -> bytes:
        """Return the next output, or b"" at EOF."""
        return await read_some(self.stdout, CHUNK_BYTES)

    async def write(self, data: bytes) -> None:
        """Write to the command's stdin. Raises OSError."""
        self.stdin.write(data)
        await self.stdin.drain()

    def end_input(self) -> None:
        if self.terminal == -1:
            self.stdin.close()
        else:
            self.stdin.write(END_OF_INPUT)

    def resize(self, rows: int, columns: int) -> None:
        if self.terminal != -1:
            set_size(self.terminal, rows, columns)


async def open_pipes(command_ends: list[int]) -> Pipes:
    """Open pipes, and append the command's ends to `command_ends`, which the caller must close.

    Raises OSError.
    """
    agent_ends: list[int] = []
    try:
        for fd_number in range(3):
            reading, writing = os.pipe2(os.O_CLOEXEC)
            if fd_number == 0:  # The command reads its stdin, and writes the other two streams.
                agent_ends.append(writing)
                command_ends.append(reading)
            else:
                agent_ends.append(reading)
                command_ends.append(writing)
    except OSError:
        for file in agent_ends:
            os.close(file)
        raise
    stdout, from_stdout = await _reader(agent_ends[1])
    stderr, from_stderr = await _reader(agent_ends[2])
    stdin, to_stdin = await _writer(agent_ends[0])
    return Pipes(stdin, stdout, stderr, [from_stdout, from_stderr, to_stdin])


async def open_terminal(command_ends: list[int], size: tuple[int, int] | None) -> Pipes:
    """Open a pseudo-terminal. Raises OSError.

    Args:
        command_ends: As for `open_pipes`.
        size: Rows and columns.
    """
    terminal, end = pty.openpty()
    for file in (terminal, end):
        os.set_inheritable(file, False)
    command_ends.append(end)
    command_ends.extend(os.dup(end) for _ in range(2))
    if size is not None:
        set_size(terminal, *size)
    stdout, reading = await _reader(os.dup(terminal))
    stdin, writing = await _writer(os.dup(terminal))
    stderr = asyncio.StreamReader()
    stderr.feed_eof()
    return Pipes(stdin, stdout, stderr, [reading, writing], terminal)


async def read_some(source: asyncio.StreamReader, bytes_max: int) -> bytes:
    """Return the next data, or b"" at EOF, which a terminal reports as an error."""
    try:
        return await source.read(bytes_max)
    except OSError:
        return b""


def set_size(terminal: int, rows: int, columns: int) -> None:
    limit = 2**16 - 1
    size = struct.pack("HHHH", min(rows, limit), min(columns, limit), 0, 0)
    with suppress(OSError):
        fcntl.ioctl(terminal, termios.TIOCSWINSZ, size)


async def _reader(file: int) -> tuple[asyncio.StreamReader, asyncio.BaseTransport]:
    reader = asyncio.StreamReader()
    protocol = _protocol_factory(asyncio.StreamReaderProtocol(reader))
    pipe = os.fdopen(file, "rb", 0)
    transport, _ = await asyncio.get_running_loop().connect_read_pipe(protocol, pipe)
    return reader, transport


async def _writer(file: int) -> tuple[asyncio.StreamWriter, asyncio.BaseTransport]:
    loop = asyncio.get_running_loop()
    protocol = asyncio.StreamReaderProtocol(asyncio.StreamReader())
    pipe = os.fdopen(file, "wb", 0)
    transport, _ = await loop.connect_write_pipe(_protocol_factory(protocol), pipe)
    return asyncio.StreamWriter(transport, protocol, None, loop), transport


def _protocol_factory(
    protocol: asyncio.StreamReaderProtocol,
) -> Callable[[], asyncio.StreamReaderProtocol]:
    return lambda: protocol

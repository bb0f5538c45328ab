"""Connects to the terminals and the input relays of tasks, which the launcher provides."""

import asyncio
import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from trimast.agent.core.container_ids import cgroup_name
from trimast.agent.launcher.messages import Terminal
from trimast.agent.launcher.relay import INPUT_HEADER, INPUT_RECEIPT
from trimast.agent.launcher.terminal import input_frame, resize_frame
from trimast.agent.launcher.unix_sockets import shorten_socket_path
from trimast.agent.runtime.pipes import END_OF_INPUT, read_some
from trimast.model.ids import LaunchId

CHUNK_BYTES: Final = 32 * 1024
_INPUT_SUFFIX: Final = ".stdin"


class AttachedTerminal:
    """A connection to a task's terminal, which replays recent output and then streams new output.

    The launcher disconnects an agent that falls behind.
    """

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader = reader
        self._writer = writer

    async def read(self) -> bytes:
        """Return the next output, or b"" when the task has terminated."""
        return await read_some(self._reader, CHUNK_BYTES)

    async def write(self, data: bytes) -> None:
        """Write input to the terminal. Raises OSError."""
        self._writer.write(input_frame(data))
        await self._writer.drain()

    def resize(self, rows: int, columns: int) -> None:
        self._writer.write(resize_frame(rows, columns))

    def end_input(self) -> None:
        self._writer.write(input_frame(END_OF_INPUT))

    async def finish(self) -> None:
        """Wait until the terminal has taken all input, so that later input cannot overtake it."""
        self._writer.write_eof()
        while await self.read():
            pass

    def close(self) -> None:
        self._writer.close()


class Terminals:
    """The sockets of the tasks' terminals.

    Args:
        directory: The launcher's directory. The sockets are in a subdirectory.
    """

    def __init__(self, directory: Path) -> None:
        self._directory = directory / "terminals"
        self._was_used = self._directory.exists()

    def order(self, launch: LaunchId, size: tuple[int, int]) -> Terminal:
        """Return the terminal settings for a start order. Called in threads. Raises OSError.

        Args:
            size: Rows and columns.
        """
        return Terminal(self._new_socket(cgroup_name(launch)), *size)

    def input_socket(self, launch: LaunchId) -> str:
        """Return the socket path of a task's input relay. Called in threads. Raises OSError."""
        return self._new_socket(cgroup_name(launch) + _INPUT_SUFFIX)

    def _new_socket(self, name: str) -> str:
        self._was_used = True
        self._directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        return str(self._directory.absolute() / name)

    async def attach(self, launch: LaunchId) -> AttachedTerminal | None:
        """Connect to a task's terminal. Return None if the task has none."""
        connection = await self._connect(cgroup_name(launch))
        if connection is None:
            return None
        return AttachedTerminal(*connection)

    async def send_input(
        self, launch: LaunchId, offset: int, data: bytes, *, is_last: bool
    ) -> tuple[int, bool] | None:
        """Pass input to a task's relay, and wait until the task has read it.

        Returns:
            The fields of `INPUT_RECEIPT`, or None if the task has no relay.

        Raises:
            OSError, EOFError: The task has terminated, or a newer request has replaced this one.
        """
        connection = await self._connect(cgroup_name(launch) + _INPUT_SUFFIX)
        if connection is None:
            return None
        reader, writer = connection
        try:
            writer.write(INPUT_HEADER.pack(offset, len(data), is_last) + data)
            received, is_closed = INPUT_RECEIPT.unpack(await reader.readexactly(INPUT_RECEIPT.size))
        finally:
            writer.transport.abort()
        return received, is_closed

    async def _connect(self, name: str) -> tuple[asyncio.StreamReader, asyncio.StreamWriter] | None:
        try:
            with shorten_socket_path(f"{self._directory}/{name}") as path:
                return await asyncio.open_unix_connection(path)
        except FileNotFoundError, ConnectionError:
            return None  # There is no socket, or the task has just terminated.

    def forget(self, launch: LaunchId) -> None:
        """Delete the socket of a task that has terminated."""
        if not self._was_used:
            return
        path = f"{self._directory}/{cgroup_name(launch)}"
        for suffix in ("", _INPUT_SUFFIX):
            with suppress(OSError):  # Most tasks have no socket.
                os.unlink(path + suffix)

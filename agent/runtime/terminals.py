"""Attaches to the terminals of tasks, which the launcher provides."""

import asyncio
import os
from contextlib import suppress
from pathlib import Path
from typing import Final

from agent.launcher.messages import Terminal
from agent.launcher.terminal import input_frame, resize_frame
from agent.runtime.isolation import cgroup_name
from agent.runtime.pipes import END_OF_INPUT, read_some
from trimast.model.ids import LaunchId

CHUNK_BYTES: Final = 32 * 1024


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
        self._was_used = True
        self._directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        return Terminal(str(self._directory.absolute() / cgroup_name(launch)), *size)

    async def attach(self, launch: LaunchId) -> AttachedTerminal | None:
        """Connect to a task's terminal. Return None if the task has none."""
        try:
            # A socket path is limited to 107 bytes, but a directory path to 4095.
            directory = os.open(self._directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        except FileNotFoundError:
            return None
        try:
            path = f"/proc/self/fd/{directory}/{cgroup_name(launch)}"
            return AttachedTerminal(*await asyncio.open_unix_connection(path))
        except OSError:
            return None  # There is no socket, or the task has just terminated.
        finally:
            os.close(directory)

    def forget(self, launch: LaunchId) -> None:
        """Delete the socket of a task that has terminated."""
        if not self._was_used:
            return
        with suppress(OSError):  # Most tasks have no terminal.
            os.unlink(f"{self._directory}/{cgroup_name(launch)}")

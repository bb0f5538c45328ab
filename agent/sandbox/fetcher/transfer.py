"""Copies files with a size limit and a checksum, in threads that can be cancelled."""

import asyncio
import fcntl
import hashlib
import os
import threading
from collections.abc import Callable
from concurrent.futures import Executor
from typing import Any, Final

from trimast.agent.sandbox.fetcher.settings import FetchFailed
from trimast.process.durable_files import write_all


class Stopped(Exception):
    """The caller was cancelled."""


class StopFlag:
    """A cancellation flag that long-running work checks regularly."""

    def __init__(self) -> None:
        self._event = threading.Event()

    def ask(self) -> None:
        self._event.set()

    def check(self) -> None:
        """Raise Stopped if a stop was requested."""
        if self._event.is_set():
            raise Stopped


async def run_stoppable[T](pool: Executor | None, stop: StopFlag, work: Callable[[], T]) -> T:
    """Run `work` in a thread. If the caller is cancelled, wait until `work` has stopped.

    Otherwise the caller could close a file that `work` still writes to, and the descriptor could
    then belong to another file.
    """
    future = asyncio.get_running_loop().run_in_executor(pool, work)
    try:
        return await asyncio.shield(future)
    except asyncio.CancelledError:
        stop.ask()
        await asyncio.wait([future])
        future.exception()
        raise


CHUNK_BYTES: Final = 1024 * 1024


class CheckedWriter:
    """A file writer that enforces a size limit and a checksum. It is not thread-safe.

    Args:
        checksum: The name of a hash function, and the expected hex digest.
    """

    def __init__(self, file: int, *, bytes_max: int, checksum: tuple[str, str] | None) -> None:
        self.written = 0
        self._file = file
        self._bytes_max = bytes_max
        self._checksum = checksum
        self._hash: Any = None
        if checksum is not None:
            self._hash = hashlib.new(checksum[0])

    def write(self, data: bytes) -> None:
        """Write data to the file. Raises FetchFailed, OSError."""
        self.written += len(data)
        check_length(self.written, self._bytes_max)
        if self._hash is not None:
            self._hash.update(data)
        write_all(self._file, data)

    def restart(self) -> None:
        """Discard what was written. Raises OSError."""
        os.ftruncate(self._file, 0)
        os.lseek(self._file, 0, os.SEEK_SET)
        self.written = 0
        if self._checksum is not None:
            self._hash = hashlib.new(self._checksum[0])

    def check(self) -> None:
        """Raise FetchFailed unless the written data has the expected checksum."""
        if self._checksum is None:
            return
        name, digits = self._checksum
        found = self._hash.hexdigest()
        if found != digits:
            raise FetchFailed(f"its {name} is {found} instead of {digits}")


def check_length(length: int, bytes_max: int) -> None:
    if length > bytes_max:
        raise FetchFailed(f"it is larger than the limit of {bytes_max} bytes")


_FICLONE: Final = 0x40049409


def try_clone(source: int, target: int) -> bool:
    """Let a file share the blocks of another until either changes, as on XFS, Btrfs and ZFS."""
    try:
        fcntl.ioctl(target, _FICLONE, source)
    except OSError:
        return False
    return True


def copy(source: int, writer: CheckedWriter, stop: StopFlag) -> None:
    """Copy the whole file. Raises FetchFailed, OSError, Stopped."""
    offset = 0
    while data := os.pread(source, CHUNK_BYTES, offset):
        stop.check()
        writer.write(data)
        offset += len(data)
    writer.check()

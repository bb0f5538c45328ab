"""The engine's file system interface, which the simulator replaces, and its real implementation."""

import errno
import os
from contextlib import suppress
from pathlib import Path
from typing import Final, Protocol

from trimast.process.durable_files import sync_directory

_ZEROS: Final = bytes(256 * 1024)
_SMALL_BYTES: Final = 16 * 1024
_NO_SPACE_ERRNOS: Final = {errno.ENOSPC, errno.EDQUOT, errno.EFBIG}
RESERVE_BYTES: Final = 64 * 1024


class AppendOnlyFile(Protocol):
    """An append-only file."""

    def append(self, data: bytes) -> None: ...

    def sync(self) -> None:
        """Return once all appended data is on stable storage."""

    def finish(self) -> None:
        """Truncate the preallocated zeros, then sync and close the file."""

    def close(self) -> None: ...


class ChunkReader(Protocol):
    """A source of files that are read in chunks, by name."""

    def read_part(self, name: str, start: int, size_bytes: int) -> bytes:
        """Read `size_bytes` at `start`. The result is shorter only at the end of the file."""


class Directory(Protocol):
    """A directory. Every method may raise `OSError`; never retry a failed write or sync."""

    def names(self) -> list[str]: ...

    def read(self, name: str) -> bytes: ...

    def create(self, name: str, *, preallocate: bool = False) -> AppendOnlyFile:
        """Create an empty file. Its name is durable only after `sync`.

        Args:
            preallocate: Whether to preallocate the file with zeros, which makes frequent small
                syncs faster. Readers must treat the zeros as the end of the file.
        """

    def open(self, name: str, size_bytes: int, *, preallocate: bool = False) -> AppendOnlyFile:
        """Open an existing file, truncate it to `size_bytes`, and sync it."""

    def read_part(self, name: str, start: int, size_bytes: int) -> bytes:
        """Read `size_bytes` at `start`. The result is shorter only at the end of the file."""

    def rename(self, old_name: str, new_name: str) -> None:
        """Rename a file atomically. The new name is durable only after `sync`."""

    def remove(self, name: str) -> None:
        """Remove a file. The removal is durable only after `sync`."""

    def overwrite(self, name: str, data: bytes) -> None:
        """Write `data` at the start of a new or existing file, and sync it."""

    def sync(self) -> None:
        """Make created, renamed and removed names durable."""


class OsFile:
    """An append-only file that can preallocate space by writing zeros past its end.

    Syncing a file that has grown also commits the file system's journal, which all files share.
    With preallocation, most syncs write only data. The zeros are written instead of allocated with
    `fallocate`, because the first write to an allocated block changes metadata again.
    """

    def __init__(self, descriptor: int, size_bytes: int, *, preallocate: bool) -> None:
        self._descriptor = descriptor
        self._end = self._synced_end = self._zeros_end = size_bytes
        self._preallocates = preallocate

    def append(self, data: bytes) -> None:
        view = memoryview(data)
        while view:
            written = os.pwrite(self._descriptor, view, self._end)
            self._end += written
            view = view[written:]

    def sync(self) -> None:
        # For large writes the journal costs little, and the zeros would cost as much as the data.
        is_small = self._end - self._synced_end <= _SMALL_BYTES
        if self._preallocates and self._end > self._zeros_end - _SMALL_BYTES and is_small:
            self._grow()
        os.fdatasync(self._descriptor)
        self._synced_end = self._end

    def finish(self) -> None:
        os.ftruncate(self._descriptor, self._end)
        os.fsync(self._descriptor)
        self.close()

    def close(self) -> None:
        os.close(self._descriptor)

    def _grow(self) -> None:
        start = max(self._end, self._zeros_end)
        try:
            self._zeros_end = start + os.pwrite(self._descriptor, _ZEROS, start)
        except OSError as error:
            if error.errno not in _NO_SPACE_ERRNOS:
                raise
            # The data itself was written. Continue without preallocation.
            self._preallocates = False


class SpaceReserve:
    """Disk space for a few small files, which is released when other programs fill the disk.

    A replica must record each start of a peer before it talks to that peer. Without the reserve,
    restarting one replica would crash all others whose disks are full.

    Args:
        path: An existing file whose contents do not matter.
    """

    def __init__(self, path: Path) -> None:
        self._path = path
        self._is_reserved = False
        self.refill()

    def refill(self) -> None:
        """Reserve the space again, if it is available."""
        if self._is_reserved:
            return
        with suppress(OSError):
            self._path.write_bytes(bytes(RESERVE_BYTES))
            self._is_reserved = True

    def release(self) -> bool:
        """Release the space, and return whether any was freed."""
        was_reserved = self._path.stat().st_size > 0
        self._is_reserved = False
        os.truncate(self._path, 0)
        return was_reserved


class OsDirectory:
    """An existing directory in the local file system.

    Args:
        reserve: The space that `overwrite` uses when the disk is full.
    """

    def __init__(self, path: Path, reserve: SpaceReserve | None = None) -> None:
        self._path = path
        self._reserve = reserve

    def names(self) -> list[str]:
        return sorted(os.listdir(self._path))

    def read(self, name: str) -> bytes:
        return (self._path / name).read_bytes()

    def create(self, name: str, *, preallocate: bool = False) -> OsFile:
        flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC
        return OsFile(os.open(self._path / name, flags, 0o600), 0, preallocate=preallocate)

    def open(self, name: str, size_bytes: int, *, preallocate: bool = False) -> OsFile:
        descriptor = os.open(self._path / name, os.O_WRONLY | os.O_CLOEXEC)
        os.ftruncate(descriptor, size_bytes)
        # Data of a killed process may be only in the page cache, but now it will count as durable.
        os.fsync(descriptor)
        return OsFile(descriptor, size_bytes, preallocate=preallocate)

    def read_part(self, name: str, start: int, size_bytes: int) -> bytes:
        descriptor = os.open(self._path / name, os.O_RDONLY | os.O_CLOEXEC)
        try:
            return os.pread(descriptor, size_bytes, start)
        finally:
            os.close(descriptor)

    def rename(self, old_name: str, new_name: str) -> None:
        os.rename(self._path / old_name, self._path / new_name)

    def remove(self, name: str) -> None:
        os.unlink(self._path / name)

    def overwrite(self, name: str, data: bytes) -> None:
        if self._reserve is not None:
            self._reserve.refill()
        is_new = not (self._path / name).exists()
        descriptor = os.open(self._path / name, os.O_WRONLY | os.O_CREAT | os.O_CLOEXEC, 0o600)
        try:
            try:
                written = os.pwrite(descriptor, data, 0)
            except OSError as error:
                if error.errno not in _NO_SPACE_ERRNOS or self._reserve is None:
                    raise
                # Nothing was written, so this is not a retry of a failed write or sync.
                if not self._reserve.release():
                    raise
                written = os.pwrite(descriptor, data, 0)
            if written != len(data):
                raise OSError(f"only {written} of {len(data)} bytes of {name} were written")
            os.fdatasync(descriptor)
        finally:
            os.close(descriptor)
        if is_new:
            self.sync()

    def sync(self) -> None:
        sync_directory(self._path)

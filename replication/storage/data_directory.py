"""Locks a data directory while a process uses it."""

import errno
import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from trimast.replication.storage.configuration_codec import CONFIGURATION_FILE
from trimast.replication.storage.files import Directory, OsDirectory, SpaceReserve
from trimast.replication.storage.identity import (
    IDENTITY_FILE,
    LOCK_FILE,
    STARTS_FILE,
    DataDirectoryRefused,
    DataFormatUnsupported,
    IdentityFile,
    check_format,
)
from trimast.replication.storage.term_file import COPIES

SMALL_FILES: Final = (IDENTITY_FILE, CONFIGURATION_FILE, STARTS_FILE, *COPIES)
"""The files in a data directory other than the log and its snapshots."""
IGNORED_FILES: Final = frozenset({LOCK_FILE, "lost+found"})
"""The files that an empty data directory may contain."""


class DataDirectoryInUse(DataDirectoryRefused):
    """Another process holds its lock."""


def check_data_format(path: Path) -> None:
    """Check the directory's format before anything is written to it. It need not exist.

    Raises:
        DataFormatUnsupported: This build cannot read the directory.
    """
    try:
        check_format(OsDirectory(path))
    except DataFormatUnsupported as error:
        raise DataFormatUnsupported(f"{path}: {error}") from None


def take_lock(path: Path) -> int:
    """Lock the directory, and return the descriptor that holds the lock until it is closed.

    Raises:
        DataDirectoryInUse: Another process holds the lock.
        DataDirectoryRefused: The directory cannot be used.
    """
    check_data_format(path)
    try:
        descriptor = os.open(path / LOCK_FILE, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)
    except OSError as error:
        raise DataDirectoryRefused(f"{path} cannot be used: {error}") from error
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError as error:
        os.close(descriptor)
        raise DataDirectoryInUse(f"{path} is in use by another process") from error
    return descriptor


class DataDirectory:
    """A data directory that is locked until `release`."""

    def __init__(self, path: Path, lock_descriptor: int) -> None:
        # The lock file is the only one that every reader of the directory ignores.
        self.files: Final = OsDirectory(path, SpaceReserve(path / LOCK_FILE))
        self.path: Final = path
        self._lock_descriptor = lock_descriptor

    @classmethod
    def claim(cls, path: Path) -> DataDirectory:
        """Create the directory if it does not exist, and lock it.

        Raises:
            DataDirectoryRefused: The directory cannot be used, or is in use.
        """
        try:
            path.mkdir(parents=True, exist_ok=True)
        except OSError as error:
            raise DataDirectoryRefused(f"{path} cannot be used: {error}") from error
        return cls(path, take_lock(path))

    def open_identity(self, cluster_id: str, replica_id: str) -> IdentityFile:
        """Call `IdentityFile.open`, and add this directory's path to its errors."""
        try:
            return IdentityFile.open(self.files, cluster_id, replica_id)
        except DataDirectoryRefused as error:
            raise DataDirectoryRefused(f"{self.path}: {error}") from error

    def release(self) -> None:
        os.close(self._lock_descriptor)


def probe_disk(directory: Directory) -> None:
    """Write and sync one byte of the lock file, whose contents do not matter.

    Raises:
        OSError: The disk has failed. A lack of space or of file descriptors is no such failure.
    """
    try:
        directory.overwrite(LOCK_FILE, b"\0")
    except OSError as error:
        if error.errno in (errno.EIO, errno.EROFS):
            raise


def is_in_use(path: Path) -> bool | None:
    """Return whether a process uses this data directory, or None if that cannot be determined."""
    try:
        descriptor = os.open(path / LOCK_FILE, os.O_RDONLY | os.O_CLOEXEC)
    except FileNotFoundError:
        return False
    except OSError:
        return None
    try:
        # Release the lock immediately, since it would keep a master from starting.
        fcntl.flock(descriptor, fcntl.LOCK_SH | fcntl.LOCK_NB)
    except BlockingIOError:
        return True
    except OSError:
        return None
    finally:
        os.close(descriptor)
    return False


@contextmanager
def locked(path: Path) -> Iterator[None]:
    """Lock a data directory against other processes.

    Raises:
        DataDirectoryRefused: Another process uses the directory, or it cannot be locked.
    """
    try:
        descriptor = take_lock(path)
    except DataDirectoryInUse as error:
        raise DataDirectoryRefused(f"{error}; stop that master first") from error
    try:
        yield
    finally:
        os.close(descriptor)

"""Writes files that survive a crash. Imports only `os`, because the keeper must stay small."""

import errno
import os
from typing import Final

DISK_FULL_ERRNOS: Final = frozenset({errno.ENOSPC, errno.EDQUOT})


def write_all(file: int, data: bytes | memoryview) -> None:
    """Write all of `data`, continuing after partial writes. Raises OSError."""
    left = memoryview(data)
    while left:
        left = left[os.write(file, left) :]


def sync_directory(path: str | os.PathLike[str]) -> None:
    """Fsync a directory, so that changes to its entries survive a power failure."""
    directory = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        os.fsync(directory)
    finally:
        os.close(directory)


def replace_file(
    path: str | os.PathLike[str],
    data: bytes,
    *,
    draft: str | os.PathLike[str],
    sync: bool,
    mode: int = 0o666,
) -> None:
    """Write `data` to `draft` and rename that to `path`, so that no reader sees a partial file.

    Args:
        draft: A path on the same file system. It is overwritten and links are followed, so it must
            not be in a directory that an untrusted user can change.
        sync: Whether the new file must survive a power failure once this returns.
        mode: The permissions of a new draft, before the umask is applied.

    Raises:
        OSError: The file cannot be written. The draft may be left behind.
    """
    file = os.open(draft, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC, mode)
    try:
        write_all(file, data)
        if sync:
            os.fsync(file)
    finally:
        os.close(file)
    os.rename(draft, path)
    if sync:
        sync_directory(os.path.dirname(path) or os.curdir)

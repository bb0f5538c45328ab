"""Preallocates disk space past the end of a journal, so that it can grow on a full disk."""

import ctypes
import os
from typing import Final

AHEAD_BYTES: Final = 1024 * 1024
"""Enough space to record about two thousand task exits."""
_KEEP_SIZE: Final = 1
_LIBC: Final = ctypes.CDLL(None, use_errno=True)


class Preallocator:
    """Disk space that is reserved for one open file.

    Some file systems, like NFS and ZFS, cannot reserve any.
    """

    def __init__(self, file: int, size_bytes: int) -> None:
        self._file = file
        self._end_bytes = 0
        self.extend(size_bytes)

    def extend(self, size_bytes: int) -> None:
        """Reserve more space if needed. Call this after each write, with the new file size."""
        if size_bytes + AHEAD_BYTES // 2 <= self._end_bytes:
            return
        if _fallocate(self._file, size_bytes, AHEAD_BYTES):
            self._end_bytes = size_bytes + AHEAD_BYTES


def free_bytes(path: str) -> int:
    """Return the free space on the file system that contains `path`."""
    disk = os.statvfs(os.path.dirname(path))
    return disk.f_bavail * disk.f_frsize


def _fallocate(file: int, offset: int, length: int) -> bool:
    """Allocate space without changing the file size, unlike `os.posix_fallocate`."""
    arguments = (file, _KEEP_SIZE, ctypes.c_int64(offset), ctypes.c_int64(length))
    return bool(_LIBC.fallocate(*arguments) == 0)

"""Opens files below a directory with untrusted contents, and never any outside of it.

No symlink and no `..` is followed. The kernel guarantees that through `openat2`. Where that is
missing, each part of the path is opened separately.
"""

import ctypes
import errno
import os
from typing import Final

_OPENAT2: Final = 437
_NO_MAGICLINKS: Final = 0x02
_NO_SYMLINKS: Final = 0x04
_BENEATH: Final = 0x08
_PATH_FLAGS: Final = os.O_PATH | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC
_UNSUPPORTED_ERRNOS: Final = {errno.ENOSYS, errno.EPERM, errno.E2BIG, errno.EINVAL}
"""The errors of kernels and seccomp filters that do not support `openat2`."""

_libc: Final = ctypes.CDLL(None, use_errno=True)


class _OpenHow(ctypes.Structure):
    _fields_ = (
        ("flags", ctypes.c_uint64),
        ("mode", ctypes.c_uint64),
        ("resolve", ctypes.c_uint64),
    )


def parts_of(path: str) -> list[str]:
    """Return the components of a relative path; [] for the directory itself. Raises OSError."""
    parts = [part for part in path.split("/") if part not in {"", "."}]
    if ".." in parts:
        raise PermissionError(errno.EACCES, "the path must not contain '..'")
    if "\0" in path:
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT))
    return parts


def open_beneath(root: int, path: str, flags: int, mode: int = 0) -> int:
    """Open the file or directory at `path` below the directory `root`.

    Opening a FIFO does not block. Raises OSError: ELOOP if any part of the path is a symlink.
    """
    parts = parts_of(path)
    flags |= os.O_CLOEXEC | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_NOCTTY
    try:
        return _openat2(root, "/".join(parts) or ".", flags, mode)
    except OSError as error:
        if error.errno not in _UNSUPPORTED_ERRNOS:
            raise
    return open_step_by_step(root, parts, flags, mode)


def open_step_by_step(root: int, parts: list[str], flags: int, mode: int) -> int:
    """Open a path like `open_beneath`, but without `openat2`."""
    parent = os.open(".", _PATH_FLAGS, dir_fd=root)
    try:
        for part in parts[:-1]:
            child = os.open(part, _PATH_FLAGS, dir_fd=parent)
            os.close(parent)
            parent = child
        return os.open(parts[-1] if parts else ".", flags | os.O_NOFOLLOW, mode, dir_fd=parent)
    finally:
        os.close(parent)


def _openat2(root: int, path: str, flags: int, mode: int) -> int:
    creates = flags & os.O_CREAT
    how = _OpenHow(flags, mode if creates else 0, _BENEATH | _NO_SYMLINKS | _NO_MAGICLINKS)
    file: int = _libc.syscall(
        _OPENAT2, root, os.fsencode(path), ctypes.byref(how), ctypes.sizeof(how)
    )
    if file < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number), path)
    return file

"""Opens paths that users can change, for a process that has more rights than they have.

A path has two parts: a root that only the operator or the agent can move, such as a sandbox, and an
untrusted rest. In the rest, no symlink and no `..` is followed. The kernel guarantees that through
`openat2`. Where that is missing, each part of the path is opened separately.

Callers work with the descriptor, and never resolve the path again.
`tests/agent/test_path_access.py` keeps the agent's other code from opening such paths.
"""

import ctypes
import errno
import os
import stat
import struct
from collections.abc import Container, Iterator, Sequence
from contextlib import AbstractContextManager, nullcontext
from functools import cache
from typing import Final

from trimast.process.system_calls import file_access_as
from trimast.process.tree_walk import walk_tree

_OPENAT2: Final = 437
_NO_MAGICLINKS: Final = 0x02
_NO_SYMLINKS: Final = 0x04
_BENEATH: Final = 0x08
_SAFE_FLAGS: Final = os.O_CLOEXEC | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_NOCTTY
_PATH_FLAGS: Final = os.O_PATH | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC
_UNSUPPORTED_ERRNOS: Final = {errno.ENOSYS, errno.EPERM, errno.E2BIG, errno.EINVAL}
"""The errors of kernels and seccomp filters that do not support `openat2`."""

_libc: Final = ctypes.CDLL(None, use_errno=True)
_OPEN_HOW: Final = struct.Struct("=QQQ")
"""The flags, the mode and the rules of resolution, as in `struct open_how`."""


def parts_of(path: str) -> list[str]:
    """Return the components of a relative path; [] for the directory itself. Raises OSError."""
    parts = [part for part in path.split("/") if part not in {"", "."}]
    if ".." in parts:
        raise PermissionError(errno.EACCES, "the path must not contain '..'")
    if "\0" in path:
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT))
    return parts


def open_directory(path: str | os.PathLike[str]) -> int:
    """Open a directory whose parents no user can replace, such as a sandbox. Raises OSError."""
    return os.open(path, os.O_RDONLY | os.O_DIRECTORY | _SAFE_FLAGS)


def open_below_root(
    root: str | os.PathLike[str],
    path: str,
    flags: int,
    *,
    user: tuple[int, int, tuple[int, ...]] | None = None,
) -> int:
    """Open a path below a trusted directory, which may itself be a symlink. Raises OSError.

    Args:
        user: The uid, gid and groups whose permissions apply below the root; None for our own.
    """
    directory = os.open(root, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        if user is None or not parts_of(path):
            return open_beneath(directory, path, flags)
        with file_access_as(*user):
            return open_beneath(directory, path, flags)
    finally:
        os.close(directory)


def access_as(uid: int, gid: int, groups: Sequence[int] = ()) -> AbstractContextManager[None]:
    """Give this thread the file permissions of a task's user, who may be ours. Raises OSError."""
    if uid == os.geteuid():
        return nullcontext()
    return file_access_as(uid, gid, groups)


def open_task_file(path: str | os.PathLike[str], flags: int) -> int:
    """Open a regular file at the top of a sandbox, such as `stdout`. Raises OSError.

    The user may have replaced the file, even before the task has started. A FIFO would block the
    caller, and a hard link may lead to the file of another user.
    """
    file = os.open(path, flags | _SAFE_FLAGS)
    try:
        info = os.fstat(file)
        if not stat.S_ISREG(info.st_mode) and path != os.devnull:
            raise FileNotFoundError(errno.ENOENT, "not a regular file", path)
        if info.st_nlink > 1:
            check_hard_link(info, os.lstat(os.path.dirname(path)).st_uid)
        os.set_blocking(file, True)
    except OSError:
        os.close(file)
        raise
    return file


@cache
def are_hard_links_protected() -> bool:
    """Return whether the kernel lets users link only to files that they own or can read."""
    try:
        with open("/proc/sys/fs/protected_hardlinks", encoding="ascii") as setting:
            return setting.read().strip() == "1"
    except OSError:
        return False


def check_hard_link(info: os.stat_result, owner_uid: int) -> None:
    """Raise PermissionError if a file in a user's directory is a hard link to another's file."""
    if stat.S_ISREG(info.st_mode) and info.st_nlink > 1 and info.st_uid != owner_uid:
        raise PermissionError(errno.EACCES, "it is a hard link to the file of another user")


def make_directory(parent: int, name: str, mode: int = 0o777) -> bool:
    """Create a directory in an open one. Return False if the name exists. Raises OSError."""
    try:
        os.mkdir(name, mode, dir_fd=parent)
    except FileExistsError:
        return False
    return True


def change_owners(root: os.PathLike[str], uids: Container[int], owner: tuple[int, int]) -> None:
    """Give everything below a directory that has one of the uids to an owner. Raises OSError."""
    for path, info in _open_entries(root):
        if info.st_uid in uids:
            os.chown(path, *owner)


def shift_owners(root: os.PathLike[str], ids: range, first: int) -> None:
    """Move the uids and gids below a directory to the range from `first` on. Raises OSError."""

    def shift(number: int) -> int:
        return number - ids.start + first if number in ids else number

    for path, info in _open_entries(root):
        if info.st_uid in ids or info.st_gid in ids:
            os.chown(path, shift(info.st_uid), shift(info.st_gid))


def _open_entries(root: os.PathLike[str]) -> Iterator[tuple[str, os.stat_result]]:
    """Yield a path for each open entry of a tree. It means the entry itself, also a symlink."""
    # With a limit, a large volume would stay divided between two owners, and be of use to neither.
    for entry in walk_tree(root, entries_max=None):
        file = os.open(entry.name, os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=entry.parent)
        try:
            yield f"/proc/self/fd/{file}", os.fstat(file)
        finally:
            os.close(file)


def open_beneath(root: int, path: str, flags: int, mode: int = 0) -> int:
    """Open the file or directory at `path` below the directory `root`.

    Opening a FIFO does not block. Raises OSError: ELOOP if any part of the path is a symlink.
    """
    parts = parts_of(path)
    if not flags & os.O_PATH:
        return _open_parts(root, parts, flags | _SAFE_FLAGS, mode)
    # With O_PATH, the kernel opens a final symlink itself instead of failing.
    file = _open_parts(root, parts, flags | os.O_CLOEXEC | os.O_NOFOLLOW, mode)
    if stat.S_ISLNK(os.fstat(file).st_mode):
        os.close(file)
        raise OSError(errno.ELOOP, os.strerror(errno.ELOOP), path)
    return file


def _open_parts(root: int, parts: list[str], flags: int, mode: int) -> int:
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
        name = parts[-1] if parts else "."
        return os.open(name, flags | os.O_NOFOLLOW, mode, dir_fd=parent)
    finally:
        os.close(parent)


def _openat2(root: int, path: str, flags: int, mode: int) -> int:
    if not flags & os.O_CREAT:
        mode = 0  # Unlike `open`, `openat2` rejects a mode that it has no use for.
    how = _OPEN_HOW.pack(flags, mode, _BENEATH | _NO_SYMLINKS | _NO_MAGICLINKS)
    file: int = _libc.syscall(_OPENAT2, root, os.fsencode(path), how, _OPEN_HOW.size)
    if file < 0:
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number), path)
    return file

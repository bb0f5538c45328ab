"""Lists directories and opens files in sandboxes, whose contents are untrusted. Runs in threads."""

import errno
import grp
import os
import pwd
import stat
from dataclasses import asdict, dataclass
from functools import lru_cache
from typing import Any, Final

from agent.edge.sandbox.open_beneath import open_beneath
from agent.edge.sandbox.path_lookup import SandboxPath

ENTRIES_MAX: Final = 10_000
_DIRECTORY: Final = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC


@dataclass(frozen=True, slots=True)
class FileInfo:
    """A directory entry of the Mesos files API. `uid` and `gid` are names."""

    path: str
    nlink: int
    size: int
    mtime: int
    mode: str
    uid: str
    gid: str

    def document(self) -> dict[str, Any]:
        return asdict(self)


def list_directory(
    resolved: SandboxPath, shown_as: str, limit: int = ENTRIES_MAX
) -> tuple[list[FileInfo], int]:
    """Return the first `limit` entries by name, and the number of omitted entries.

    As in Mesos, a file has no entries. If `shown_as` ends with a slash, it must be a directory.
    Raises OSError.
    """
    if not shown_as.endswith("/") and _is_file(resolved):
        return [], 0
    directory = _open(resolved, _DIRECTORY)
    try:
        names = sorted(os.listdir(directory))
        listed = names[:limit]
        found = [_stat_entry(directory, name, f"{shown_as.rstrip('/')}/{name}") for name in listed]
        return [info for info in found if info is not None], len(names) - len(listed)
    finally:
        os.close(directory)


def open_file(resolved: SandboxPath) -> tuple[int, int]:
    """Open a regular file, and return its descriptor and size. Raises OSError (EISDIR, EINVAL)."""
    file = _open(resolved, os.O_RDONLY)
    try:
        info = os.fstat(file)
        if stat.S_ISDIR(info.st_mode):
            raise IsADirectoryError(errno.EISDIR, os.strerror(errno.EISDIR))
        if not stat.S_ISREG(info.st_mode):
            raise OSError(errno.EINVAL, "Not a regular file")
        if info.st_nlink > 1 and info.st_uid != resolved.sandbox.lstat().st_uid:
            # A hard link that the task has made to a file of another user.
            raise PermissionError(errno.EACCES, os.strerror(errno.EACCES))
    except OSError:
        os.close(file)
        raise
    return file, info.st_size


def _is_file(resolved: SandboxPath) -> bool:
    try:
        os.close(open_file(resolved)[0])
    except OSError:
        return False
    return True


def _open(resolved: SandboxPath, flags: int) -> int:
    root = os.open(resolved.sandbox, _DIRECTORY)
    try:
        return open_beneath(root, resolved.below, flags)
    finally:
        os.close(root)


def _stat_entry(directory: int, name: str, shown_as: str) -> FileInfo | None:
    try:
        info = os.stat(name, dir_fd=directory, follow_symlinks=False)
    except FileNotFoundError:
        return None  # It was removed meanwhile.
    return FileInfo(
        path=shown_as.encode("utf-8", "replace").decode(),
        nlink=info.st_nlink,
        size=info.st_size,
        mtime=int(info.st_mtime),
        mode=stat.filemode(info.st_mode),
        uid=_user(info.st_uid),
        gid=_group(info.st_gid),
    )


@lru_cache(maxsize=256)
def _user(number: int) -> str:
    try:
        return pwd.getpwuid(number).pw_name
    except KeyError:
        return str(number)


@lru_cache(maxsize=256)
def _group(number: int) -> str:
    try:
        return grp.getgrgid(number).gr_name
    except KeyError:
        return str(number)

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
class FileFacts:
    """Fields of the files API of Mesos. `uid` and `gid` are names."""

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
    place: SandboxPath, shown_as: str, most: int = ENTRIES_MAX
) -> tuple[list[FileFacts], int]:
    """The first `most` entries by name, and the number of further ones.

    As in Mesos, a file has no entries. With a slash at the end, `shown_as` must be a directory.
    Raises OSError.
    """
    if not shown_as.endswith("/") and _is_file(place):
        return [], 0
    directory = _open(place, _DIRECTORY)
    try:
        names = sorted(os.listdir(directory))
        listed = names[:most]
        found = [_facts(directory, name, f"{shown_as.rstrip('/')}/{name}") for name in listed]
        return [facts for facts in found if facts is not None], len(names) - len(listed)
    finally:
        os.close(directory)


def open_file(place: SandboxPath) -> tuple[int, int]:
    """Open a regular file; returns its descriptor and size. Raises OSError: EISDIR, EINVAL."""
    file = _open(place, os.O_RDONLY)
    try:
        facts = os.fstat(file)
        if stat.S_ISDIR(facts.st_mode):
            raise IsADirectoryError(errno.EISDIR, os.strerror(errno.EISDIR))
        if not stat.S_ISREG(facts.st_mode):
            raise OSError(errno.EINVAL, "Not a regular file")
        if facts.st_nlink > 1 and facts.st_uid != place.sandbox.lstat().st_uid:
            # A hard link that the task has made to a file of another user.
            raise PermissionError(errno.EACCES, os.strerror(errno.EACCES))
    except OSError:
        os.close(file)
        raise
    return file, facts.st_size


def _is_file(place: SandboxPath) -> bool:
    try:
        os.close(open_file(place)[0])
    except OSError:
        return False
    return True


def _open(place: SandboxPath, flags: int) -> int:
    root = os.open(place.sandbox, _DIRECTORY)
    try:
        return open_beneath(root, place.below, flags)
    finally:
        os.close(root)


def _facts(directory: int, name: str, shown_as: str) -> FileFacts | None:
    try:
        facts = os.stat(name, dir_fd=directory, follow_symlinks=False)
    except FileNotFoundError:
        return None  # It was removed meanwhile.
    return FileFacts(
        path=shown_as.encode("utf-8", "replace").decode(),
        nlink=facts.st_nlink,
        size=facts.st_size,
        mtime=int(facts.st_mtime),
        mode=stat.filemode(facts.st_mode),
        uid=_user(facts.st_uid),
        gid=_group(facts.st_gid),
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

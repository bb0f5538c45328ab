"""A result store on a file system, which users may be able to change while the agent uses it.

No symlink below the store is followed, and no existing file is written to. The directory of a user
is private and decides who can read; everything below it is readable.
"""

import errno
import os
import pwd
import stat
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from typing import Final

from agent.results.syncfs import can_sync_whole, sync_whole
from trimast.net.result_store import StoreError
from trimast.process.durable_files import write_all

_DIRECTORY: Final = os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC
_NEW: Final = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC
_SMALL_BYTES: Final = 1024 * 1024
_FIRST_LOGIN_UID: Final = 1_000
_REMEDIES: Final = {
    errno.ENOSPC: "free some space in it",
    errno.EDQUOT: "free some space in it",
    errno.EROFS: "mount it for writing",
    errno.EACCES: "let the agent's Unix user write to it",
    errno.EPERM: "let the agent's Unix user write to it",
    errno.ENOENT: "create the directory, or mount it on this agent",
    errno.ELOOP: "remove the symbolic link from it",
}
_PERMANENT: Final = {errno.EROFS, errno.EACCES, errno.EPERM, errno.ENOENT, errno.ELOOP}
_ASK_OPERATOR: Final = "an operator can add the store to the agents' --result-stores"


class DirectoryWriter:
    """Writes the objects of one user. They are durable after `sync`. Methods raise StoreError.

    The store is never created: on an agent that has not mounted it, that would be a false success.

    Args:
        owner: The directory of the job's owner.
        task_uid: The uid that must itself be able to write to the store; None if the agent may
            write there for any job.

    Attributes:
        syncs_whole: Whether `sync` syncs the file system at once, instead of each file.
    """

    def __init__(self, root: str, owner: str, task_uid: int | None) -> None:
        self._directories: dict[str, int] = {}
        """The open directories by path: the parents of the latest object."""
        self._chown: tuple[int, int] | None = None
        with _translate_errors():
            store = os.open(root, _DIRECTORY) if task_uid is None else _open_as(root, task_uid)
            try:
                self._own = self._directories[owner] = self._open_own(store, owner, task_uid)
            finally:
                os.close(store)
            self.syncs_whole = can_sync_whole(os.fstat(self._own).st_dev)

    def write(self, key: str, size: int, chunks: Iterable[bytes]) -> None:
        path, _, name = key.rpartition("/")
        with _translate_errors():
            # Close the others, since an attempt may have more directories than there are fds.
            self._sync([each for each in self._directories if not key.startswith(f"{each}/")])
            parent = self._open(path)
            try:
                file = os.open(name, _NEW, 0o644, dir_fd=parent)
            except FileExistsError:  # An earlier try has written it.
                os.unlink(name, dir_fd=parent)
                file = os.open(name, _NEW, 0o644, dir_fd=parent)
            try:
                self._give_away(file)
                for chunk in chunks:
                    write_all(file, chunk)
                if size > _SMALL_BYTES or not self.syncs_whole:
                    os.fsync(file)
            except BaseException:
                with suppress(OSError):
                    os.unlink(name, dir_fd=parent)  # It would keep a full store full.
                raise
            finally:
                os.close(file)

    def sync(self) -> None:
        with _translate_errors():
            if self.syncs_whole:
                sync_whole(self._own)
            self._sync(list(self._directories))

    def close(self) -> None:
        while self._directories:
            os.close(self._directories.popitem()[1])

    def _sync(self, paths: list[str]) -> None:
        for path in reversed(paths):
            if not self.syncs_whole:
                os.fsync(self._directories[path])
            os.close(self._directories.pop(path))

    def _open(self, path: str) -> int:
        if path not in self._directories:
            above, _, name = path.rpartition("/")
            parent = self._open(above)
            is_new = _make_directory(parent, name, 0o755)
            self._directories[path] = os.open(name, _DIRECTORY | os.O_NOFOLLOW, dir_fd=parent)
            if is_new:
                self._give_away(self._directories[path])
        return self._directories[path]

    def _open_own(self, store: int, owner: str, task_uid: int | None) -> int:
        """Open the directory of a user, and create it if it is missing."""
        try:
            own = os.open(owner, _DIRECTORY | os.O_NOFOLLOW, dir_fd=store)
        except FileNotFoundError:
            _create_own(store, owner, task_uid)
            own = os.open(owner, _DIRECTORY | os.O_NOFOLLOW, dir_fd=store)
        info = os.fstat(own)
        if info.st_uid == os.geteuid():
            return own
        above = os.fstat(store)
        expected = (0, above.st_uid, task_uid, (_namesake(owner) or (0,))[0])
        if above.st_mode & stat.S_IWOTH and info.st_uid not in expected:
            os.close(own)
            raise StoreError(
                f"everybody can write to it, and its directory {owner} belongs to the uid "
                f"{info.st_uid}; remove that directory, or restrict the store",
                is_permanent=True,
            )
        self._chown = (info.st_uid, info.st_gid) if os.geteuid() == 0 else None
        return own

    def _give_away(self, file: int) -> None:
        if self._chown is not None:
            with suppress(PermissionError):  # NFS may squash root.
                os.fchown(file, *self._chown)


def _create_own(store: int, owner: str, task_uid: int | None) -> None:
    """Create a directory for a user, and for the store's group if that has the setgid bit."""
    info = os.fstat(store)
    if not _make_directory(store, owner, 0o700):
        return
    own = os.open(owner, _DIRECTORY | os.O_NOFOLLOW, dir_fd=store)
    try:
        is_shared = info.st_mode & stat.S_ISGID
        ids = (info.st_uid, info.st_gid) if info.st_uid == task_uid else _namesake(owner)
        if ids is not None and os.geteuid() == 0:
            with suppress(PermissionError):
                os.fchown(own, ids[0], -1 if is_shared else ids[1])
        if is_shared:
            os.fchmod(own, stat.S_ISGID | 0o700 | info.st_mode & 0o050)
    finally:
        os.close(own)
    os.fsync(store)


def _namesake(owner: str) -> tuple[int, int] | None:
    """Return the uid and gid of the login account that has the name of a user."""
    try:
        entry = pwd.getpwnam(owner)
    except KeyError:
        return None
    is_system = entry.pw_uid < _FIRST_LOGIN_UID or entry.pw_name == "nobody"
    return None if is_system else (entry.pw_uid, entry.pw_gid)


def _make_directory(parent: int, name: str, mode: int) -> bool:
    try:
        os.mkdir(name, mode, dir_fd=parent)
    except FileExistsError:
        return False
    return True


def _open_as(root: str, uid: int) -> int:
    """Open a directory if its mode, and those of its parents, let this uid write to it."""
    directory = os.open("/", _DIRECTORY)
    try:
        parts = os.path.realpath(root, strict=True).split("/")[1:]
        for depth, part in enumerate(parts, 1):
            parent = directory
            directory = os.open(part or ".", _DIRECTORY | os.O_NOFOLLOW, dir_fd=parent)
            os.close(parent)
            info, needed = os.fstat(directory), 0o3 if depth == len(parts) else 0o1
            if info.st_mode >> (6 if info.st_uid == uid else 0) & needed != needed:
                raise StoreError(
                    f"the Unix user of the task may not write to it; {_ASK_OPERATOR}",
                    is_permanent=True,
                )
    except BaseException:
        os.close(directory)
        raise
    return directory


@contextmanager
def _translate_errors() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        remedy = _REMEDIES.get(error.errno or 0, "check its file system")
        message = f"{str(error.strerror).lower()}; {remedy}"
        raise StoreError(message, is_permanent=error.errno in _PERMANENT) from None

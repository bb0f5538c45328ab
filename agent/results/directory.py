"""A result store on a file system, which users may be able to change while the agent uses it.

No symlink below the store is followed, and no existing file is written to. The directory of a user
is private. Everything below it gets the same owner and permissions.
"""

import errno
import os
import pwd
import stat
from collections.abc import Iterable, Iterator
from contextlib import contextmanager, suppress
from typing import Final, NamedTuple

from trimast.agent.results.syncfs import can_sync_whole
from trimast.agent.sandbox.file_set import FileSet
from trimast.model.accounts import is_login_account
from trimast.process.durable_files import write_all
from trimast.process.system_calls import sync_whole
from trimast.process.user_paths import make_directory, open_below_root, open_beneath
from trimast.stores.errors import PERMANENT_ERRNOS, Missing, StoreError

_DIRECTORY: Final = os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC
_NEW: Final = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC
_SMALL_BYTES: Final = 1024 * 1024
_REMEDIES: Final = {
    errno.ENOSPC: "free some space in it",
    errno.EDQUOT: "free some space in it",
    errno.EROFS: "mount it for writing",
    errno.EACCES: "let the agent's Unix user write to it",
    errno.EPERM: "let the agent's Unix user write to it",
    errno.ENOENT: "create the directory, or mount it on this agent",
    errno.ELOOP: "remove the symbolic link from it",
}


class Destination(NamedTuple):
    """Where the results of a user go.

    Attributes:
        root: A directory that the operator has named.
        below: The path of the store below `root`, which a user has chosen, or "".
        owner: The directory of the job's owner.
        account: The login account that gets that directory, if the account exists.
    """

    root: str
    below: str
    owner: str
    account: str


class DirectoryWriter:
    """Writes the objects of one user. They are durable after `sync`. Methods raise StoreError.

    The store is never created: on an agent that has not mounted it, that would be a false success.

    Args:
        must_exist: Fail instead of creating the directory of the user.

    Attributes:
        syncs_whole: Whether `sync` syncs the file system at once, instead of each file.
    """

    def __init__(self, destination: Destination, *, must_exist: bool = False) -> None:
        self._must_exist = must_exist
        self._directories: dict[str, int] = {}
        """The open directories by path: the parents of the latest object."""
        self._chown: tuple[int, int] | None = None
        self._written = FileSet()
        """The inode of each written object, both alone and with its key."""
        with _translate_errors():
            store = open_below_root(destination.root, destination.below, _DIRECTORY)
            try:
                self._own = self._open_own(store, destination.owner, destination.account)
            finally:
                os.close(store)
            self._directories[destination.owner] = self._own
            info = os.fstat(self._own)
            self._mode = info.st_mode & 0o055 | 0o700
            self.syncs_whole = can_sync_whole(info.st_dev)

    def write(self, key: str, size: int, chunks: Iterable[bytes]) -> None:
        path, _, name = key.rpartition("/")
        with _translate_errors():
            # Close the others, since an attempt may have more directories than there are fds.
            self._sync([opened for opened in self._directories if not key.startswith(f"{opened}/")])
            parent = self._open(path)
            try:
                file = open_beneath(parent, name, _NEW, self._mode & 0o644)
            except FileExistsError:
                self._check_distinct(key, os.lstat(name, dir_fd=parent))
                os.unlink(name, dir_fd=parent)  # An earlier try has written it.
                file = open_beneath(parent, name, _NEW, self._mode & 0o644)
            try:
                inode = os.fstat(file).st_ino
                self._written.add(str(inode))
                self._written.add(f"{inode}/{key}")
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

    def delete(self, key: str) -> None:
        path, _, name = key.rpartition("/")
        with _translate_errors():
            os.unlink(name, dir_fd=self._open(path))

    def publish(self, job_prefix: str, key: str, data: bytes) -> None:
        """Write an object below the existing directory of a job, atomically, and sync it.

        Several agents may publish the same object at once.
        """
        path, _, name = key.rpartition("/")
        temporary = f".{os.urandom(8).hex()}.tmp"
        self.syncs_whole = False  # The contents must be durable before they get their name.
        with _translate_errors():
            job_directory = job_prefix.partition("/")[2]
            self._directories[job_prefix] = open_beneath(self._own, job_directory, _DIRECTORY)
            self.write(f"{path}/{temporary}", len(data), [data])
            parent = self._open(path)
            os.rename(temporary, name, src_dir_fd=parent, dst_dir_fd=parent)
        self.sync()

    def sync(self) -> None:
        with _translate_errors():
            if self.syncs_whole:
                sync_whole(self._own)
            self._sync(list(self._directories))

    def close(self) -> None:
        while self._directories:
            os.close(self._directories.popitem()[1])

    def _check_distinct(self, key: str, existing: os.stat_result) -> None:
        """Raise StoreError if a key leads to the file of another key, as where case is ignored."""
        inode = existing.st_ino
        if str(inode) in self._written and f"{inode}/{key}" not in self._written:
            raise StoreError(
                f"its file system takes {key} and a similar name for the same file; rename one",
                is_permanent=True,
            )

    def _sync(self, paths: list[str]) -> None:
        for path in reversed(paths):
            if not self.syncs_whole:
                os.fsync(self._directories[path])
            os.close(self._directories.pop(path))

    def _open(self, path: str) -> int:
        if path not in self._directories:
            above, _, name = path.rpartition("/")
            parent = self._open(above)
            is_new = make_directory(parent, name, self._mode)
            self._directories[path] = open_beneath(parent, name, _DIRECTORY)
            if is_new:
                self._give_away(self._directories[path])
        return self._directories[path]

    def _open_own(self, store: int, owner: str, account: str) -> int:
        """Open the directory of a user, and create it if it is missing."""
        try:
            user_directory = open_beneath(store, owner, _DIRECTORY)
        except FileNotFoundError:
            if self._must_exist:
                raise
            _create_own(store, owner, account)
            user_directory = open_beneath(store, owner, _DIRECTORY)
        info = os.fstat(user_directory)
        if (info.st_uid, info.st_gid) == (os.geteuid(), os.getegid()):
            return user_directory
        above = os.fstat(store)
        expected = (0, above.st_uid, os.geteuid(), (_find_login(account) or (0,))[0])
        if above.st_mode & stat.S_IWOTH and info.st_uid not in expected:
            os.close(user_directory)
            raise StoreError(
                f"everybody can write to it, and its directory {owner} belongs to the uid "
                f"{info.st_uid}; remove that directory, or restrict the store",
                is_permanent=True,
            )
        if os.geteuid() == 0:
            self._chown = (info.st_uid, info.st_gid)
        else:
            self._chown = None
        return user_directory

    def _give_away(self, file: int) -> None:
        if self._chown is not None:
            with suppress(PermissionError):  # NFS may squash root.
                os.fchown(file, *self._chown)


def _create_own(store: int, owner: str, account: str) -> None:
    """Create a directory for a user, and for the store's group if that has the setgid bit."""
    info = os.fstat(store)
    if not make_directory(store, owner, 0o700):
        return
    user_directory = open_beneath(store, owner, _DIRECTORY)
    try:
        is_shared = info.st_mode & stat.S_ISGID
        ids = _find_login(account)
        if ids is not None and os.geteuid() == 0:
            uid, gid = ids
            if is_shared:
                gid = -1  # Keep the group that the directory has inherited from the store.
            with suppress(PermissionError):
                os.fchown(user_directory, uid, gid)
        if is_shared:
            os.fchmod(user_directory, stat.S_ISGID | 0o700 | info.st_mode & 0o050)
    finally:
        os.close(user_directory)
    os.fsync(store)


def _find_login(account: str) -> tuple[int, int] | None:
    """Return the uid and gid of an account, unless it is missing or belongs to the system."""
    try:
        entry = pwd.getpwnam(account)
    except KeyError:
        return None
    if not is_login_account(account, entry.pw_uid):
        return None
    return (entry.pw_uid, entry.pw_gid)


@contextmanager
def _translate_errors() -> Iterator[None]:
    try:
        yield
    except OSError as error:
        remedy = _REMEDIES.get(error.errno or 0, "check its file system")
        message = f"{str(error.strerror).lower()}; {remedy}"
        if error.errno == errno.ENOENT:
            raise Missing(message) from None
        raise StoreError(message, is_permanent=error.errno in PERMANENT_ERRNOS) from None

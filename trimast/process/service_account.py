"""Lets root work in the directory of a less privileged account, such as that of a master.

The account can replace anything in its directory by a link at any moment. So root either takes the
account's rights for the work, or goes by descriptors.
"""

import errno
import os
import pwd
import stat
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final

MASTER_ACCOUNT: Final = "trimast"
"""The account that the packages create for masters."""
_ROOT: Final = 0
_HANDLE: Final = os.O_PATH | os.O_CLOEXEC


def find_account(*paths: Path) -> int | None:
    """Return the first owner of these paths that is not root, or None. Only root gets a result."""
    if os.geteuid() != _ROOT:
        return None
    for path in paths:
        with suppress(FileNotFoundError, NotADirectoryError):
            if uid := path.lstat().st_uid or path.stat().st_uid:
                return uid
    return None


def is_controlled_by_master_account(file: Path) -> bool:
    """Return whether this process is root, and `MASTER_ACCOUNT` can replace the file."""
    try:
        uid = pwd.getpwnam(MASTER_ACCOUNT).pw_uid
    except KeyError:
        return False
    return find_account(file.absolute().parent, file) == uid


@contextmanager
def acting_as(uid: int | None) -> Iterator[None]:
    """Give all threads only the rights of this account for a while. With None, change nothing.

    A program that is started meanwhile cannot regain root, since exec overwrites the saved uid.
    """
    if uid is None:
        yield
        return
    groups = _groups_of(uid)
    with ExitStack() as restore:
        restore.callback(os.setgroups, os.getgroups())
        os.setgroups(groups)
        restore.callback(os.setresgid, *os.getresgid())
        os.setresgid(groups[0], groups[0], -1)
        restore.callback(os.setresuid, *os.getresuid())
        os.setresuid(uid, uid, _ROOT)
        yield


def _groups_of(uid: int) -> list[int]:
    """Return the groups of an account, beginning with its primary group."""
    try:
        account = pwd.getpwuid(uid)
    except KeyError:
        return [uid]
    return [account.pw_gid, *os.getgrouplist(account.pw_name, account.pw_gid)]


def hand_over(directory: Path, uid: int) -> None:
    """Give a tree to an account, except for what links in it lead to. Raises OSError."""
    gid = _groups_of(uid)[0]
    with open_account_directory(directory) as top:
        for _, _, names, parent in os.fwalk(dir_fd=top, topdown=False):
            for name in names:
                with suppress(FileNotFoundError):
                    _hand_over_file(parent, name, uid, gid)
            os.fchown(parent, uid, gid)


def _hand_over_file(parent: int, name: str, uid: int, gid: int) -> None:
    file = os.open(name, _HANDLE | os.O_NOFOLLOW, dir_fd=parent)
    try:
        # The open file alone would also have one link if a hard link had just been removed.
        named = os.lstat(name, dir_fd=parent)
        is_only_here = named.st_nlink == 1 and os.path.samestat(named, os.fstat(file))
        if is_only_here and stat.S_ISREG(named.st_mode):
            os.chown(f"/proc/self/fd/{file}", uid, gid)
    finally:
        os.close(file)


@contextmanager
def open_account_directory(path: Path) -> Iterator[int]:
    """Open a directory. Root follows an account's link only to a directory of that account.

    Raises:
        PermissionError: A link leads from the files of an account to those of somebody else.
        OSError: The directory cannot be opened.
    """
    with ExitStack() as descriptors:

        def open_at(parent: int | None, name: str | Path, flags: int) -> int:
            try:
                descriptor = os.open(name, flags, dir_fd=parent)
            except OSError as error:
                raise OSError(error.errno, error.strerror, str(path)) from None
            descriptors.callback(os.close, descriptor)
            return descriptor

        def walk(parent: int, parts: Path) -> int:
            for name in parts.parts:
                child = open_at(parent, name, _HANDLE | os.O_NOFOLLOW)
                if stat.S_ISLNK(os.fstat(child).st_mode):
                    child = follow(parent, name, child)
                parent = child
            return parent

        def follow(parent: int, name: str, link: int) -> int:
            target = open_at(parent, name, _HANDLE)  # The kernel detects loops.
            account = os.fstat(link).st_uid or os.fstat(parent).st_uid
            if account == _ROOT:  # The link of an account may come next.
                return walk(parent, Path(os.readlink("", dir_fd=link)))
            if os.fstat(target).st_uid != account:
                reason = f"uid {account} controls the link {name}, but does not own its target"
                raise PermissionError(errno.EACCES, reason, str(path))
            return target

        if os.geteuid() == _ROOT:
            handle = walk(open_at(None, "/", _HANDLE), path.absolute())
        else:
            handle = open_at(None, path, _HANDLE)
        yield open_at(handle, ".", os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)

"""Lists a checkpoint directory, and opens its files without following its user's links.

All calls block, and raise OSError.
"""

import errno
import hashlib
import os
import posixpath
import stat
from pathlib import Path
from typing import Final, NamedTuple

from trimast.agent.packs.segments import NAME_BYTES, StillChanging
from trimast.agent.sandbox.contents import walk_toward
from trimast.agent.sandbox.fetcher.sandbox_tree import DEPTH_MAX
from trimast.model.jobs.sandbox_paths import is_within
from trimast.process.tree_walk import TreeEntry, TreeTooLarge
from trimast.process.user_paths import are_hard_links_protected, check_hard_link, open_beneath

ENTRIES_MAX: Final = 100_000
PATH_BYTES_MAX: Final = 4000
_KEPT_TYPES: Final = (stat.S_IFREG, stat.S_IFDIR, stat.S_IFLNK)
_REPLACED_ERRNOS: Final = (errno.ENOENT, errno.ENOTDIR, errno.ELOOP)


class FileStatus(NamedTuple):
    """A file, directory or symlink, as `lstat` has shown it.

    Attributes:
        link: The target of a symlink, in a form that also works in the next sandbox.
    """

    mode: int
    inode: int
    size_bytes: int
    mtime_ns: int
    ctime_ns: int
    link: bytes = b""

    @property
    def has_contents(self) -> bool:
        return stat.S_ISREG(self.mode) and self.size_bytes > 0


class Listing(NamedTuple):
    """The contents of a checkpoint directory. A missing directory counts as empty.

    Attributes:
        entries: By path relative to `directory`. A directory follows its contents.
        ctime_ns: That of the directory itself.
    """

    sandbox: Path
    directory: str
    entries: dict[str, FileStatus]
    ctime_ns: int = 0

    def open(self, path: str) -> int:
        """Open a regular file for reading. Raises StillChanging if it has been replaced."""
        root = os.open(self.sandbox, os.O_PATH | os.O_DIRECTORY)
        try:
            owner_uid = os.fstat(root).st_uid
            file = open_beneath(root, f"{self.directory}/{path}", os.O_RDONLY)
        except OSError as error:
            if error.errno in _REPLACED_ERRNOS:
                raise StillChanging from None
            raise
        finally:
            os.close(root)
        try:
            _check_file(os.fstat(file), self.entries[path], owner_uid)
        except OSError:
            os.close(file)
            raise
        return file


def name_segment(sandbox: Path, entry: FileStatus) -> bytes:
    """Return a name for the contents of a file, which differs after any change of the file."""
    return hashlib.sha256(os.fsencode(f"{sandbox}{entry}")).digest()[:NAME_BYTES]


def _check_file(info: os.stat_result, entry: FileStatus, owner_uid: int) -> None:
    if not stat.S_ISREG(info.st_mode) or info.st_ino != entry.inode:
        raise StillChanging
    if not are_hard_links_protected():
        check_hard_link(info, owner_uid)


def list_directory(sandbox: Path, directory: str) -> Listing:
    entries: dict[str, FileStatus] = {}
    ctime_ns = 0
    for found in walk_toward(sandbox, directory):
        if is_within(directory, found.path):
            if not found.is_directory:
                raise OSError(errno.ENOTDIR, f"{found.path} must be a directory, and not a link")
            if found.path == directory:
                ctime_ns = found.info.st_ctime_ns
        elif stat.S_IFMT(found.info.st_mode) in _KEPT_TYPES:
            if len(entries) >= ENTRIES_MAX:
                message = f"it has more than {ENTRIES_MAX:,} files; put them into an archive"
                raise TreeTooLarge(message)
            entries[found.path.removeprefix(f"{directory}/")] = describe_entry(found, sandbox)
    return Listing(sandbox, directory, entries, ctime_ns)


def describe_entry(found: TreeEntry, sandbox: Path) -> FileStatus:
    # Otherwise a checkpoint that cannot be restored would replace one that can.
    if found.path.count("/") + 1 >= DEPTH_MAX or len(os.fsencode(found.path)) > PATH_BYTES_MAX:
        raise TreeTooLarge(f"a path has more than {DEPTH_MAX - 1} parts or {PATH_BYTES_MAX} bytes")
    info = found.info
    link = _read_link(found, sandbox) if stat.S_ISLNK(info.st_mode) else b""
    return FileStatus(
        info.st_mode, info.st_ino, info.st_size, info.st_mtime_ns, info.st_ctime_ns, link
    )


def _read_link(found: TreeEntry, sandbox: Path) -> bytes:
    try:
        target = os.readlink(found.name, dir_fd=found.parent)
    except FileNotFoundError:
        raise StillChanging from None
    for root in (sandbox, sandbox.resolve()):
        if is_within(target, str(root)):
            return os.fsencode(posixpath.relpath(target, (root / found.path).parent))
    return os.fsencode(target)

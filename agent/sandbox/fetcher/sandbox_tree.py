"""Creates files, directories and links in a sandbox, and never any outside of it.

No symlink is followed, not even one that the same archive has created before.
"""

import contextlib
import errno
import os
import stat
from pathlib import Path
from typing import Final

from trimast.agent.sandbox.fetcher.settings import FetchFailed
from trimast.agent.sandbox.file_set import FileSet
from trimast.model.jobs.sandbox_paths import is_link_inside, is_output_name
from trimast.process.user_paths import open_beneath, open_directory, parts_of

Owner = tuple[int, int]
"""A uid and a gid."""

DEPTH_MAX: Final = 64
_DIRECTORY: Final = os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC
_NEW: Final = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC


class SandboxTree:
    """An open sandbox in which to create files.

    Args:
        owner: The owner of all new files; None for the agent's own user.

    Attributes:
        is_bundle: Whether the files come from `--file`. They keep their modes, and may not replace
            what an earlier URI has fetched.
        created: The paths of all that was created.
        created_earlier: The paths that earlier URIs have created.
    """

    def __init__(self, sandbox: Path, owner: Owner | None) -> None:
        self._root = open_directory(sandbox)
        self.path: Final = sandbox
        self.owner: Final = owner
        self.is_bundle = False
        self.created = FileSet()
        self.created_earlier = FileSet()

    @property
    def uid(self) -> int:
        """The uid that owns new files."""
        if self.owner is None:
            return os.geteuid()
        return self.owner[0]

    def close(self) -> None:
        os.close(self._root)

    def file(self, path: str, mode: int = 0o644) -> int:
        """Create an empty file and open it for writing. An existing file is replaced.

        Raises FetchFailed, OSError.
        """
        path = "/".join(_split(path))
        self._record(path)
        try:
            file = open_beneath(self._root, path, _NEW, 0o600)
        except OSError:  # Most files are new, and in a directory that exists.
            self._make_room(path)
            file = open_beneath(self._root, path, _NEW, 0o600)
        try:
            self._chown(file)
            os.fchmod(file, self._restrict(mode, stat.S_IRUSR | stat.S_IWUSR))
        except OSError:
            os.close(file)
            raise
        return file

    def _make_room(self, path: str) -> None:
        """Create the parents of a path, and remove the file that is there."""
        parent, name = self._open_parent(path)
        try:
            _remove(parent, name)
        finally:
            os.close(parent)

    def has(self, path: str) -> bool:
        """Return whether a path exists. Raises OSError if it leads through a link or a file."""
        try:
            os.close(open_beneath(self._root, path, os.O_PATH))
        except FileNotFoundError:
            return False
        return True

    def remove(self, name: str) -> None:
        """Remove a file at the top of the sandbox. Raises OSError."""
        _remove(self._root, name)

    def read(self, path: str) -> int:
        """Open a file for reading. Raises OSError."""
        return open_beneath(self._root, path, os.O_RDONLY)

    def directory(self, path: str, mode: int = 0o755) -> None:
        """Create a directory and its parents. Raises FetchFailed, OSError."""
        if not parts_of(path):
            return
        fd = self.open_or_create_directory(path)
        try:
            os.fchmod(fd, self._restrict(mode, 0) | stat.S_IRWXU)
        finally:
            os.close(fd)

    def set_directory_mtime(self, path: str, mtime_s: float) -> None:
        """Set the modification time of a directory below the sandbox. Raises OSError."""
        if parts_of(path):
            fd = self.open_or_create_directory(path)
            try:
                set_mtime(fd, mtime_s)
            finally:
                os.close(fd)

    def set_task_mode(self, file: int, mode: int) -> None:
        """Set the permissions of an open file, so that the task has those of the owner.

        If an image chooses the user, everybody gets them; see `open_to_container`. Raises OSError.
        """
        if os.fstat(self._root).st_mode & stat.S_IWOTH:
            owner_bits = mode & stat.S_IRWXU
            mode |= owner_bits >> 3 | owner_bits >> 6
        os.fchmod(file, mode & 0o777)

    def symlink(self, path: str, target: str, *, may_escape: bool = False) -> None:
        """Create a symlink. Raises FetchFailed if it leads out of the sandbox, or OSError.

        Args:
            may_escape: Accept any target, because the task's own user has created the link.
        """
        parent, name = self._open_parent(path)
        try:
            if not may_escape and not is_link_inside(path, target):
                raise FetchFailed(f"{path[:200]!r} is a link that escapes the sandbox")
            self._record(path)
            _remove(parent, name)
            os.symlink(target, name, dir_fd=parent)
            if self.owner is not None:
                os.chown(name, *self.owner, dir_fd=parent, follow_symlinks=False)
        finally:
            os.close(parent)

    def hard_link(self, path: str, target: str) -> None:
        """Link to an existing regular file of the sandbox. Raises FetchFailed, OSError."""
        source_parent, old = self._open_parent(target)
        try:
            info = os.stat(old, dir_fd=source_parent, follow_symlinks=False)
            parent, name = self._open_parent(path)
            try:
                self._record(path)
                if parts_of(path) == parts_of(target):
                    return  # GNU tar stores an entry that is listed twice as a link to itself.
                if not stat.S_ISREG(info.st_mode):
                    raise FetchFailed(f"{path!r} is a hard link to something other than a file")
                _remove(parent, name)
                os.link(
                    old, name, src_dir_fd=source_parent, dst_dir_fd=parent, follow_symlinks=False
                )
            finally:
                os.close(parent)
        finally:
            os.close(source_parent)

    def _open_parent(self, path: str) -> tuple[int, str]:
        """Open or create the parent directory, and return it with the path's last component."""
        parts = _split(path)
        return self.open_or_create_directory("/".join(parts[:-1])), parts[-1]

    def open_or_create_directory(self, path: str) -> int:
        """Return the descriptor of a directory. Raises FetchFailed, OSError."""
        if path.startswith("/") or ".." in path.split("/"):
            raise FetchFailed(f"{path[:200]!r} escapes the sandbox")
        parts = parts_of(path)
        if len(parts) > DEPTH_MAX:
            raise FetchFailed(f"{path[:200]!r} has more than {DEPTH_MAX} directories")
        try:
            return open_beneath(self._root, "/".join(parts), _DIRECTORY)
        except FileNotFoundError:
            pass
        except OSError as error:
            if error.errno in {errno.ELOOP, errno.ENOTDIR}:
                raise FetchFailed(f"{path[:200]!r} passes through a link or a file") from None
            raise
        self.created.add("/".join(parts))
        above = self.open_or_create_directory("/".join(parts[:-1]))
        try:
            os.mkdir(parts[-1], 0o755, dir_fd=above)
            fd = open_beneath(above, parts[-1], _DIRECTORY)
            self._chown(fd)
            return fd
        finally:
            os.close(above)

    def _chown(self, file: int) -> None:
        if self.owner is not None:
            os.fchown(file, *self.owner)

    def _restrict(self, mode: int, added: int) -> int:
        if self.is_bundle:
            return mode & 0o777
        return (mode | added) & 0o755

    def _record(self, path: str) -> None:
        """Record a new path. Raises FetchFailed if a bundle would overwrite a URI's file."""
        path = "/".join(parts_of(path))
        if self.is_bundle and path in self.created_earlier:
            raise FetchFailed(f"{path[:200]!r} is in both `files` and `uris`; rename one of them")
        self.created.add(path)


def _split(path: str) -> list[str]:
    """Return the components of the path of a new file or link. Raises FetchFailed."""
    if path.startswith("/"):
        raise FetchFailed(f"{path[:200]!r} is an absolute path")
    try:
        parts = parts_of(path)
    except OSError:
        raise FetchFailed(f"{path[:200]!r} escapes the sandbox") from None
    if not parts or len(parts) > DEPTH_MAX:
        raise FetchFailed(f"{path[:200]!r} is not a valid path for a file")
    if is_output_name(parts[0]):
        raise FetchFailed(f"{path!r} is reserved for the output of the task")
    return parts


def _remove(parent: int, name: str) -> None:
    with contextlib.suppress(FileNotFoundError):
        try:
            os.unlink(name, dir_fd=parent)
        except IsADirectoryError:
            raise FetchFailed(f"{name!r} already exists as a directory") from None


def set_mtime(file: int, mtime_s: float) -> None:
    """Set the modification time of an open file, unless the system cannot represent that time."""
    with contextlib.suppress(OverflowError, ValueError):
        os.utime(file, (mtime_s, mtime_s))

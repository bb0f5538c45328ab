"""Walks a user's directory tree in bounded memory and steps, however wide or deep that tree is.

No symlink is followed. See docs/decisions/0128-work-whose-size-a-user-chooses.md.
"""

import errno
import heapq
import os
import stat
from collections.abc import Callable, Generator, Iterator
from contextlib import closing
from itertools import islice
from typing import Final, NamedTuple

DEPTH_MAX: Final = 256
"""Each level of a walk takes a stack frame and up to two descriptors."""
PATH_CHARS_MAX: Final = 4096
ENTRIES_MAX: Final = 20_000_000
"""This ends the walk of a tree that keeps growing. A timeout would blame users for a slow disk."""
SORTED_NAMES_MAX: Final = 40_000
"""The names that a sorted walk may hold. Each level gets half of what its parents have left."""
PASSES_MAX: Final = 200
"""How often a sorted walk may read one directory. Each pass finds the next batch of names."""
BATCH_NAMES_MIN: Final = 32
_DIRECTORY: Final = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC
_GONE_ERRNOS: Final = {errno.ENOENT, errno.ENOTDIR, errno.ELOOP}
"""The errors for an entry that a running task has removed or replaced."""


class TreeTooLarge(OSError):
    """A tree exceeds a limit, which the message names. Another try would fail too."""

    def __init__(self, message: str) -> None:
        super().__init__(errno.E2BIG, message)

    def __str__(self) -> str:
        return str(self.strerror)


class TreeEntry(NamedTuple):
    """A file, directory or link.

    Attributes:
        parent: The descriptor of its directory, which is valid until the walk continues.
        path: Its path relative to the root of the walk.
    """

    parent: int
    name: str
    path: str
    info: os.stat_result

    @property
    def is_directory(self) -> bool:
        return stat.S_ISDIR(self.info.st_mode)


def raise_error(_path: str, error: OSError) -> None:
    raise error


def skip_error(_path: str, _error: OSError) -> None:
    """Let a walk continue with all that it can reach."""


def skip_forbidden(_path: str, error: OSError) -> None:
    """Skip only what is closed to an unprivileged agent, such as the files of a container."""
    if not isinstance(error, PermissionError):
        raise error


def walk_tree(
    root: str | os.PathLike[str],
    *,
    enters: Callable[[str], bool] = lambda _path: True,
    on_error: Callable[[str, OSError], None] = raise_error,
    is_sorted: bool = False,
    entries_max: int | None = ENTRIES_MAX,
) -> Generator[TreeEntry]:
    """Yield all that is below a directory. Each subdirectory directly follows its contents.

    Args:
        root: A directory whose parents no user can replace, such as a sandbox.
        enters: Returns whether to visit the contents of the directory with this path.
        on_error: Called for a path that cannot be read or is too deep. Unless it raises, the walk
            continues without the contents of that path.
        is_sorted: Visit the files of each directory by name, and then its subdirectories by name.
        entries_max: With more entries than this, the walk calls `on_error` and stops.

    Raises OSError, which is a `TreeTooLarge` if a limit is the cause.
    """

    def visit(directory: int, prefix: str, names_max: int) -> Generator[TreeEntry]:
        if is_sorted:
            batches = _read_sorted(directory, max(BATCH_NAMES_MIN, names_max // 2))
        else:
            batches = _read_unsorted(directory)
        for names in batches:
            for name in names:
                path = prefix + name
                info = None
                child = None
                try:
                    info = os.lstat(name, dir_fd=directory)
                    if stat.S_ISDIR(info.st_mode) and enters(path):
                        _check_depth(path)
                        child = os.open(name, _DIRECTORY, dir_fd=directory)
                except OSError as error:
                    if error.errno not in _GONE_ERRNOS:
                        on_error(path, error)
                if child is not None:
                    try:
                        yield from visit(child, f"{path}/", names_max - len(names))
                    finally:
                        os.close(child)
                if info is not None:
                    yield TreeEntry(directory, name, path, info)

    top = os.open(root, _DIRECTORY)
    try:
        with closing(visit(top, "", SORTED_NAMES_MAX)) as entries:
            yield from islice(entries, entries_max)
            if surplus := next(entries, None):
                error = TreeTooLarge(f"more than {entries_max:,} files and directories")
                on_error(surplus.path, error)
    finally:
        os.close(top)


def _check_depth(path: str) -> None:
    if path.count("/") >= DEPTH_MAX:
        raise TreeTooLarge(f"more than {DEPTH_MAX} levels of directories")
    if len(path) > PATH_CHARS_MAX:
        raise TreeTooLarge(f"a path of more than {PATH_CHARS_MAX} characters")


def _read_unsorted(directory: int) -> Iterator[list[str]]:
    """Yield batches of names. A small directory so releases its stream before it is visited."""
    with os.scandir(directory) as entries:
        while names := [entry.name for entry in islice(entries, BATCH_NAMES_MIN)]:
            yield names


def _read_sorted(directory: int, batch_size: int) -> Iterator[list[str]]:
    """Yield batches of names in order. Unlike an external sort, this works on a full disk."""
    last_key = (False, "")
    for _ in range(PASSES_MAX):
        with os.scandir(directory) as entries:
            keys = ((entry.is_dir(follow_symlinks=False), entry.name) for entry in entries)
            batch = heapq.nsmallest(batch_size, (key for key in keys if key > last_key))
        yield [name for _, name in batch]
        if len(batch) < batch_size:
            return
        last_key = batch[-1]
    raise TreeTooLarge(f"a directory with {PASSES_MAX * batch_size:,} or more entries")

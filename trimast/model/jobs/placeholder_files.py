"""The placeholders that stand for the files which have stayed on a user's machine.

A client sends their list as an entry of `uris`, the agent creates them, and its launcher fails a
task that reads one. See decision 215.
"""

import stat
from enum import StrEnum
from typing import Final, Protocol

from trimast.model.value import Value

PLACEHOLDER_SIDECAR: Final = ".placeholders"
"""The suffix of the file beside a sandbox that lists those which the agent has created."""
PLACEHOLDER_TIME_S: Final = 86_413
"""Their time of access and of modification. It is so old that `make` builds them again."""
FILES_MAX: Final = 1_000
DIRECTORIES_MAX: Final = 200


class PlaceholderKind(StrEnum):
    FILE = "file"
    PROGRAM = "program"
    DATABASE = "database"
    """Even a change counts as a read, since SQLite takes an empty file for a new database."""
    EMPTY = "empty"
    """It is empty at home too, and so becomes an ordinary file."""
    DIRECTORY = "directory"


class OmittedPath(Value):
    """A file or a directory that has stayed behind.

    Attributes:
        subject: Its path in a line of the project's answers.
        remedy: What the user can do if a task reads one of its placeholders.
        placeholders: Their paths in the sandbox, and their kinds. They may be only a sample.
    """

    subject: str
    remedy: str
    placeholders: tuple[tuple[str, PlaceholderKind], ...]


class PlaceholderRead(Value):
    """A task has read the placeholder at this path. The other fields are those of `OmittedPath`."""

    path: str
    subject: str
    remedy: str


class FileStatus(Protocol):
    """The part of the result of `os.stat` by which a placeholder is recognized."""

    @property
    def st_mode(self) -> int: ...

    @property
    def st_size(self) -> int: ...

    @property
    def st_mtime(self) -> float: ...


def is_placeholder(info: FileStatus) -> bool:
    """Return whether a file is a placeholder that nobody has changed."""
    return not info.st_size and info.st_mtime == PLACEHOLDER_TIME_S and stat.S_ISREG(info.st_mode)

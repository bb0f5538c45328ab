"""The files that are uploaded with a job, and the reasons for which others are excluded."""

from collections.abc import Sequence
from enum import Enum
from typing import Final, NamedTuple

lazy from trimast.jobs.upload_archives import LocalFile

ANSWERS: Final = ".trimast-answers"
"""The file in which a project keeps what to send and to omit; see `answers.py`."""


class Cause(Enum):
    """The reason why a job lacks something of its project. The values are shown to the user."""

    IGNORED = "ignored by Git"
    FETCHED = "results that were fetched"
    SECRET = "may be secret"
    CREDENTIALS = "only the credentials in it"
    OUTSIDE = "link that leaves the project"
    CHECKPOINT = "every instance would resume from it"
    UNREADABLE = "not readable"
    COLLISION = "name taken in the sandbox"
    LFS_POINTER = "only a Git LFS pointer"
    EMPTY_SUBMODULE = "submodule not checked out"


class Omission(NamedTuple):
    """A file or a whole directory that a job lacks, with its absolute path on this machine."""

    path: str
    cause: Cause


class Selection(NamedTuple):
    """The files that travel with a job, and those of its project that do not.

    Attributes:
        omissions: They include neither caches nor what the user has excluded.
        content_digest: That of the entries, once they are uploaded; see `Archive`.
        has_only_sources: Whether it has only the Python files of a project that is too large.
    """

    entries: "Sequence[LocalFile]" = ()  # noqa: UP037 - NamedTuple would import it.
    omissions: Sequence[Omission] = ()
    content_digest: str = ""
    has_only_sources: bool = False

"""Classifies the errors of uv as permanent or transient."""

import errno
import os
from typing import Final

from trimast.agent.sandbox.fetcher.settings import FetchFailed, Unavailable
from trimast.model.jobs.choices import BUILD_FAILED

_SUMMARY_CHARS_MAX: Final = 600
_NETWORK_ERRORS: Final = (
    *("error sending request", "error decoding response body", "error reading a body"),
    *("network timeout", "operation timed out", "connection reset"),
    *("status server error", "429 too many requests", "408 request timeout"),
    *("could not resolve host", "failed to connect to"),  # These are from git.
)


class BuildFailed(FetchFailed):
    """Waiting would not make a build succeed.

    Attributes:
        output: The end of the build's output.
    """

    def __init__(self, reason: str, output: str = "") -> None:
        super().__init__(f"{BUILD_FAILED}: {reason}")
        self.reason = reason
        self.output = output

    def copy(self) -> "BuildFailed":
        """Return the failure without its traceback, which keeps the secrets of a task alive."""
        return BuildFailed(self.reason, self.output)


class NoSpace(Unavailable):
    """A build has filled the disk."""


def check_space(message: str) -> None:
    """Raise NoSpace if an error message says that the disk is full."""
    if os.strerror(errno.ENOSPC) in message:
        raise NoSpace("the disk of the agent has no room for its environment")


def check_index(output: str) -> None:
    """Raise Unavailable if uv has failed because a server is unreachable or overloaded."""
    error = _find_error(output).lower()
    if "peer certificate" in error or not any(phrase in error for phrase in _NETWORK_ERRORS):
        return
    if "://" not in error:
        raise Unavailable("the package index cannot be reached")
    authority = error.partition("://")[2].partition("/")[0]
    raise Unavailable(f"the package index {authority.rpartition('@')[2]} cannot be reached")


def summarize(output: str) -> str:
    """Return the error of uv and its causes in one line, or "" if it has printed none."""
    return _find_error(output)[:_SUMMARY_CHARS_MAX]


def _find_error(output: str) -> str:
    """Return uv's own message. The output of a package's build follows after a blank line."""
    error = f"\n{output}".partition("\nerror: ")[2].partition("\n\n")[0]
    return " ".join(error.split()).replace(" cause: ", ": ")

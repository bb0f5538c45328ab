"""Classifies the errors of uv as permanent or transient."""

from typing import Final

from trimast.agent.sandbox.fetcher.settings import FetchFailed, NoSpace, Unavailable
from trimast.model.jobs.choices import BUILD_FAILED
from trimast.process import uv_messages

_SUMMARY_CHARS_MAX: Final = 600


class BuildFailed(FetchFailed):
    """Waiting would not make a build succeed.

    Attributes:
        output: The end of the build's output.
    """

    def __init__(self, reason: str, output: str = "") -> None:
        super().__init__(f"{BUILD_FAILED}: {reason}")
        self.reason = reason
        self.output = output

    def copy(self) -> BuildFailed:
        """Return the failure without its traceback, which keeps the secrets of a task alive."""
        return BuildFailed(self.reason, self.output)


def check_space(message: str) -> None:
    """Raise NoSpace if an error message says that the disk is full."""
    if uv_messages.is_disk_full(message):
        raise NoSpace("the disk of the agent has no room for its environment")


def check_index(output: str) -> None:
    """Raise Unavailable if uv has failed because a server is unreachable or overloaded."""
    if not uv_messages.is_network_error(output):
        return
    host = uv_messages.find_host(output)
    if host is None:
        raise Unavailable("the package index cannot be reached")
    raise Unavailable(f"the package index {host} cannot be reached")


def summarize(output: str) -> str:
    """Return the error of uv and its causes in one line, or "" if it has printed none."""
    return uv_messages.find_error(output)[:_SUMMARY_CHARS_MAX]

"""Interprets the output of uv, which reports its errors only as text."""

import os
import re
from typing import Final

from trimast.process.durable_files import DISK_FULL_ERRNOS

_NETWORK_ERRORS: Final = (
    *("error sending request", "error decoding response body", "error reading a body"),
    *("network timeout", "operation timed out", "connection reset"),
    *("status server error", "429 too many requests", "408 request timeout"),
    *("could not resolve host", "failed to connect to"),  # These are from git.
)


def find_error(output: str) -> str:
    """Return uv's own message. The output of a package's build follows after a blank line."""
    error = f"\n{output}".partition("\nerror: ")[2].partition("\n\n")[0]
    return " ".join(error.split()).replace(" cause: ", ": ")


def find_host(output: str) -> str | None:
    """Return the host and port of the first URL in the error, or None if it has no URL."""
    _, separator, rest = find_error(output).lower().partition("://")
    if not separator:
        return None
    authority = rest.partition("/")[0]
    return authority.rpartition("@")[2]


def is_network_error(output: str) -> bool:
    """Return whether a server is unreachable or overloaded, so that a retry may succeed."""
    error = find_error(output).lower()
    if "peer certificate" in error:
        return False
    return any(phrase in error for phrase in _NETWORK_ERRORS)


def is_disk_full(output: str) -> bool:
    """Return whether uv, or a build that it has started, has run out of disk space."""
    return any(os.strerror(number) in output for number in DISK_FULL_ERRNOS)


def is_unsatisfiable(output: str) -> bool:
    """Return whether no versions satisfy the requirements."""
    return "No solution found" in output


def has_conflicting_urls(output: str) -> bool:
    """Return whether the requirements name two sources for one package."""
    return "conflicting URLs" in output


def list_words(output: str) -> set[str]:
    """Return the words of an explanation, among which are the packages of a conflict."""
    return set(re.findall(r"[a-z0-9]+(?:-[a-z0-9]+)*(?![\w/])", output))


def is_hash_mismatch(output: str) -> bool:
    """Return whether a downloaded file is not the one that the requirements name."""
    return "Hash mismatch" in output

"""Interprets the stderr of podman, which reports its errors only as text."""

from typing import Final

_SUMMARY_CHARS_MAX: Final = 500
_NOT_AN_INDEX: Final = "single images as manifest lists"
"""Part of the error with which podman declines to show the manifest of one architecture."""
_NO_SPACE: Final = "no space left on device"
_WRITE_ERRORS: Final = (_NO_SPACE, "disk quota exceeded", "read-only file system")
_TRANSIENT_REGISTRY_ERRORS: Final = (
    *("connection refused", "connection reset", "connection timed out", "no route to host"),
    *("is unreachable", "i/o timeout", "handshake timeout", "unexpected eof", ": eof"),
    *("server misbehaving", "temporary failure in name resolution"),
    *("request timeout", "too many requests", " toomanyrequests", "internal server error"),
    *("bad gateway", "service unavailable", "gateway timeout", "gateway time-out"),
)
"""podman has one exit code for all errors. Each phrase has a space, which no image name has."""


def summarize(stderr: str) -> str:
    """Return podman's error in one line, or "" if it has printed none."""
    return _last_line(stderr).removeprefix("Error: ")[:_SUMMARY_CHARS_MAX]


def add_remedy(error: str) -> str:
    """Return an error of `podman run`, followed by its remedy if one is known."""
    if "unresolvable CDI devices" not in error:
        return error
    return (
        f"{error}; on this machine, run `nvidia-ctk cdi generate` again, and for podman before 5.1"
        " with --feature-flag no-additional-gids-for-device-nodes"
    )


def is_out_of_space(stderr: str) -> bool:
    """Return whether a local disk is full. An error of unpacking ends with an exit status."""
    return _NO_SPACE in _last_line(stderr)


def is_write_error(stderr: str) -> bool:
    """Return whether a local disk is full or read-only."""
    return _last_line(stderr).endswith(_WRITE_ERRORS)


def is_single_image(stderr: str) -> bool:
    """Return whether `manifest inspect` has failed because the image has one architecture."""
    return _NOT_AN_INDEX in stderr


def is_registry_unavailable(stderr: str) -> bool:
    """Return whether a registry is unreachable or overloaded, so that a retry may succeed."""
    cause = _last_line(stderr).lower()
    return any(phrase in cause for phrase in _TRANSIENT_REGISTRY_ERRORS)


def _last_line(stderr: str) -> str:
    lines = stderr.strip().splitlines()
    return lines[-1] if lines else ""

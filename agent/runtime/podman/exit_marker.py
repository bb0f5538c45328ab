"""Tells a regular exit of `podman run` from an early one, in the releases that use 0 for both.

podman 4.1 to 5.2 exit with 0 on a SIGTERM that arrives before they forward signals. The container
may have succeeded by then, while its output has not been copied. These releases write the file of
their hidden option `--memory-profile` only on a regular exit, so that file serves as a marker. See
docs/decisions/0011-podman-run-is-the-tasks-process.md.
"""

import os
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from trimast.agent.launcher.messages import StartTask

_FIRST_AFFECTED: Final = (4, 1)
_FIRST_FIXED: Final = (5, 3)
_RESERVED_BYTES: Final = 16 * 1024
"""A profile without samples takes about 5 KiB."""
_NO_SAMPLES: Final = {"MemProfileRate": "0"}


def is_marker_needed(release: tuple[int, int]) -> bool:
    """Return whether podman with this major and minor version can exit early with 0."""
    return _FIRST_AFFECTED <= release < _FIRST_FIXED


def create_marker(marker: Path) -> None:
    """Create the marker before the start of podman. Raises OSError.

    podman fails if it cannot create the file, so the inode and the blocks are reserved in case the
    disk is full when the task finishes.
    """
    with marker.open("wb") as file:
        os.posix_fallocate(file.fileno(), 0, _RESERVED_BYTES)


def with_marker(start: StartTask, marker: Path) -> StartTask:
    """Return an order to run podman that makes it overwrite the marker on a regular exit."""
    name, *arguments = start.arguments
    return replace(
        start,
        arguments=(name, f"--memory-profile={marker}", *arguments),
        environment={**start.environment, **_NO_SAMPLES},
    )


def has_exited_early(marker: Path) -> bool:
    """Return whether an exited `podman run` has left its marker unchanged. Raises OSError.

    Without a marker, this is False: not every release of podman needs one.
    """
    try:
        return marker.stat().st_size == _RESERVED_BYTES
    except FileNotFoundError:
        return False

"""Tells input that is too large for the disk from input that must wait for room."""

import errno
import os
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from trimast.agent.sandbox.fetcher.settings import FetchFailed
from trimast.model.units import format_mib

DISK_PERCENT_MAX: Final = 85
"""The file system, the agent's reserve and its own files need the rest of the disk."""


def validate_capacity(location: Path | int, size_bytes: int, files: int = 0) -> str | None:
    """Return an error if input that has run out of room should not wait. Raises OSError.

    Args:
        location: A path or a file descriptor on the disk.
        size_bytes, files: Lower bounds on what the input needs by itself.
    """
    disk = os.statvfs(location)
    total_bytes = disk.f_blocks * disk.f_frsize
    # A file system without a fixed size reports a total of 0.
    if 100 * size_bytes > DISK_PERCENT_MAX * total_bytes > 0:
        capacity = format_mib(total_bytes)
    elif 100 * files > DISK_PERCENT_MAX * disk.f_files > 0:
        capacity = f"{disk.f_files} files"
    else:
        return None
    return (
        f"it needs more than {DISK_PERCENT_MAX}% of the agent's disk, which holds {capacity};"
        " make it smaller, or choose an agent with a larger disk"
    )


@contextmanager
def refuse_oversized(file: int, count_needed_bytes: Callable[[], int]) -> Iterator[None]:
    """Raise FetchFailed if the block fills the disk of a file, and waiting would not help."""
    try:
        yield
    except OSError as error:
        if error.errno != errno.ENOSPC:
            raise
        if excess := validate_capacity(file, count_needed_bytes()):
            raise FetchFailed(excess) from None
        raise

"""Measures the size of a sandbox, whose contents are untrusted."""

import contextlib
import os
from pathlib import Path
from typing import Final

from agent.edge.sandbox.open_beneath import open_beneath

ENTRIES_MAX: Final = 2_000_000
"""The limit of directory entries to visit. Further entries are not counted."""
_DIRECTORY: Final = os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC
_BLOCK_BYTES: Final = 512


def bytes_used(sandbox: Path) -> int:
    """Return the disk space of a sandbox. Holes and additional hard links do not count.

    Raises OSError.
    """
    root = os.open(sandbox, _DIRECTORY)
    try:
        return _measure_tree(root)
    finally:
        os.close(root)


def _measure_tree(root: int) -> int:
    blocks, entries = 0, 0
    seen: set[tuple[int, int]] = set()
    pending = [""]
    while pending and entries < ENTRIES_MAX:
        path = pending.pop()
        # Directories that were removed meanwhile, or whose path is too long, are not counted.
        with contextlib.suppress(OSError):
            directory = open_beneath(root, path, _DIRECTORY)
            try:
                for entry in os.scandir(directory):
                    entries += 1
                    info = entry.stat(follow_symlinks=False)
                    if info.st_nlink > 1 and not entry.is_dir(follow_symlinks=False):
                        if (info.st_dev, info.st_ino) in seen:
                            continue
                        seen.add((info.st_dev, info.st_ino))
                    blocks += info.st_blocks
                    if entry.is_dir(follow_symlinks=False):
                        pending.append(f"{path}/{entry.name}")
            finally:
                os.close(directory)
    return blocks * _BLOCK_BYTES

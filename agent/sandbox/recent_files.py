"""Adds up the files of a walk that were created or changed recently.

It uses the birth time and the ctime, since a task can set neither. Source: inode(7).
"""

from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from trimast.agent.sandbox.contents import Size
from trimast.agent.sandbox.footprints import NO_FOOTPRINT, Footprint, Grid, Sampler
from trimast.process.system_calls import read_birth_time
from trimast.process.tree_walk import TreeEntry


class RecentFiles(NamedTuple):
    """The files of one tree that are newer than the Unix time `since_s`.

    Attributes:
        changed: This includes `created`.
        is_complete: Whether the walk began after that time.
    """

    since_s: float
    created: Size = Size()
    changed: Size = Size()
    is_complete: bool = True


class RecentFileCounter:
    """Receives the entries of one walk, in a worker thread.

    Args:
        read_since_s: Returns the time from which files are recent. It may advance to the present
            during the walk, which makes all entries so far old.
    """

    def __init__(self, read_since_s: Callable[[], float]) -> None:
        self._read_since_s = read_since_s
        self.files = RecentFiles(read_since_s())

    def add_entry(self, entry: TreeEntry, size: Size) -> None:
        """Add an entry, for which the measurement has counted `size`."""
        since_s = self._read_since_s()
        if since_s != self.files.since_s:
            self.files = RecentFiles(since_s, is_complete=False)
        if entry.info.st_ctime < since_s:
            return
        _, created, changed, is_complete = self.files
        if _estimate_birth_s(entry) >= since_s:
            created = created.plus(size)
        self.files = RecentFiles(since_s, created, changed.plus(size), is_complete)


class OwnLinkSampler:
    """Samples the files that have several names, and that a sandbox's task may have created."""

    def __init__(self, sandbox: Path, grid: Grid) -> None:
        self._sandbox = sandbox
        self._sampler = Sampler(grid)
        self._birth_s: float | None = None
        self._owner_uid: int | None = None

    def add_entry(self, entry: TreeEntry, size: Size) -> None:
        """Add an entry, for which the measurement has counted `size`."""
        if entry.info.st_nlink > 1 and not entry.is_directory and self._is_own(entry):
            self._sampler.add_entry(entry, size)

    def build(self) -> Footprint:
        # A clone is always a new file, whoever has written its blocks.
        return replace(self._sampler.build(), blocks=NO_FOOTPRINT.blocks)

    def _is_own(self, entry: TreeEntry) -> bool:
        with suppress(OSError):
            if self._birth_s is None:  # Most sandboxes have no hard links.
                self._owner_uid = self._sandbox.stat().st_uid
                self._birth_s = read_birth_time(entry.parent, str(self._sandbox.absolute()))
            if entry.info.st_uid == self._owner_uid:
                return read_birth_time(entry.parent, entry.name) >= self._birth_s
        return False


def _estimate_birth_s(entry: TreeEntry) -> float:
    """Return the Unix time at which a file was created, or else the latest that is possible."""
    with suppress(OSError):
        return read_birth_time(entry.parent, entry.name)
    return entry.info.st_ctime

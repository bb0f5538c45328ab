"""Notices when the disk is full, and marks the running tasks of jobs, whose writes may have failed.

The launcher does this because it also runs while the agent is busy or down. Linux has no event for
a full disk, so a burst between two readings is missed. What follows from a mark is decided in
`agent/core/tasks/exits.py`.
"""

import os
import time
from collections.abc import Callable
from typing import Final

from msgspec.structs import replace

from trimast.agent.launcher.journal import Journal, records_of
from trimast.agent.launcher.launch import Launch
from trimast.agent.launcher.messages import Hello, Shortage, ShortageReport

INTERVAL_S: Final = 0.1


class DiskMonitor:
    """The owner of `Launch.shortage`. It watches the disk of the journal."""

    def __init__(self, journal: Journal, send: Callable[[ShortageReport], None]) -> None:
        self._journal = journal
        self._send = send
        self._floors = Hello()
        self._due_s = 0.0
        self._had_room_s = 0.0
        """A time of the wall clock, which stamps files."""
        self._was_full = False

    @property
    def due_s(self) -> float | None:
        """When `check` is due by the monotonic clock, or None if the agent has not asked for it."""
        return self._due_s if self._floors.free_bytes_min else None

    def subscribe(self, hello: Hello) -> tuple[ShortageReport, ...]:
        """Adopt the floors of a new agent, and return the marks that it has yet to learn."""
        self._floors = hello
        return tuple(
            ShortageReport(launch.name, launch.shortage)
            for launch in self._journal.launches.values()
            if launch.shortage is not None
        )

    def check(self) -> None:
        """Read the free space. Call this when it is due, and before starts and exits."""
        if not self._floors.free_bytes_min:
            return
        self._due_s = time.monotonic() + INTERVAL_S
        now_s = time.time()
        disk = os.fstatvfs(self._journal.fileno())
        # A file system without a fixed number of inodes reports a total of 0.
        lacks_inodes = disk.f_files > 0 and disk.f_favail < self._floors.free_inodes_min
        is_full = lacks_inodes or disk.f_bavail * disk.f_frsize < self._floors.free_bytes_min
        if is_full or self._was_full:
            shortage = Shortage(self._had_room_s, lacks_inodes, until_s=0.0 if is_full else now_s)
            for launch in self._journal.launches.values():
                if launch.is_live and launch.is_of_job:
                    self._mark(launch, shortage)
        if not is_full:
            self._had_room_s = now_s
        self._was_full = is_full

    def _mark(self, launch: Launch, shortage: Shortage) -> None:
        if launch.shortage is not None:
            shortage = replace(shortage, since_s=launch.shortage.since_s)
        if shortage == launch.shortage:
            return
        launch.shortage = shortage
        self._send(ShortageReport(launch.name, shortage))
        if shortage.until_s:  # While the disk is full, the journal's reserved space is for exits.
            self._journal.append(records_of(launch))

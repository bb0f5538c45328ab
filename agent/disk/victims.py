"""Remembers the instances that ran while another user had filled the disk, so that they run again.

See docs/decisions/0144-who-pays-for-a-full-disk.md.
"""

import asyncio
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from trimast.agent.core import events as ev
from trimast.model.ids import JOBS, LaunchId, TaskKey
from trimast.process.tree_walk import walk_tree

ENTRIES_MAX: Final = 10_000
"""A larger sandbox counts as written to, since the reports of other tasks wait for the search."""
_TIMESTAMP_LAG_S: Final = 0.05
"""The kernel stamps files with the time of its last tick."""


class Victims:
    """The launches whose writes may have failed through no fault of theirs."""

    def __init__(self, find_sandbox: Callable[[TaskKey, int], Path | None]) -> None:
        self._find_sandbox = find_sandbox
        self._has_written: dict[LaunchId, bool] = {}
        self._full_since_s: dict[LaunchId, float] = {}
        """The launches whose sandboxes have yet to be searched."""

    def __contains__(self, launch: LaunchId) -> bool:
        return launch in self._has_written

    def add(self, launch: LaunchId, full_since_s: float, *, is_traceable: bool) -> None:
        """Record a victim. A framework decides by itself which of its tasks run again.

        Args:
            full_since_s: When the disk last had room, on the wall clock.
            is_traceable: Whether a failed write would show in the times of the sandbox's files.
        """
        if launch.key.framework_id != JOBS or self._has_written.get(launch):
            return
        self._has_written[launch] = not is_traceable
        self._full_since_s.setdefault(launch, full_since_s)

    async def find_writers(self) -> None:
        """Search the sandboxes as soon as the disk has room, since later writes are harmless."""
        await self._search(list(self._full_since_s))

    async def excuse(self, event: ev.AgentEvent) -> ev.AgentEvent:
        """Return an event, changed if it would charge a victim or accept incomplete results."""
        launch = find_finished_launch(event)
        if launch is None or launch not in self:
            return event
        await self._search([launch])
        has_written = self._has_written.pop(launch)
        self._full_since_s.pop(launch, None)
        if isinstance(event, ev.StartFailed):
            return replace(event, is_declined=True)
        # Many programs ignore a failed write, above all to stdout, and exit with 0.
        if isinstance(event, ev.ProcessExited) and (has_written or event.exit_code != 0):
            return replace(event, was_disk_full=True, may_have_partial_files=has_written)
        if isinstance(event, ev.ProcessVanished):
            return replace(event, may_have_partial_files=has_written)
        return event

    async def _search(self, launches: Iterable[LaunchId]) -> None:
        for launch in launches:
            since_s = self._full_since_s.get(launch)
            sandbox = self._find_sandbox(*launch)
            if since_s is None or sandbox is None:
                continue
            has_changed = await asyncio.to_thread(_has_changed, sandbox, since_s)
            self._full_since_s.pop(launch, None)
            if has_changed and launch in self:
                self._has_written[launch] = True


def find_finished_launch(event: ev.AgentEvent) -> LaunchId | None:
    """Return the launch of which this is the last event, if any."""
    if isinstance(event, ev.ProcessExited | ev.ProcessVanished | ev.StartFailed):
        return LaunchId(event.key, event.fence)
    return None


def _has_changed(sandbox: Path, since_s: float) -> bool:
    """Return whether a task may have written. Linux stamps a file before it allocates blocks."""
    try:
        return any(
            count > ENTRIES_MAX or entry.info.st_ctime >= since_s - _TIMESTAMP_LAG_S
            for count, entry in enumerate(walk_tree(sandbox), 1)
        )
    except OSError:
        return True

"""Keeps an attempt whose writes may have failed on a full disk from passing for complete.

See docs/decisions/0144-who-pays-for-a-full-disk.md.
"""

import asyncio
import os
import stat
import time
from collections import deque
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from trimast.agent.core import events as ev
from trimast.agent.launcher.messages import ClearShortage
from trimast.model.ids import JobName, LaunchId
from trimast.model.jobs.info import InstanceId
from trimast.model.units import STAT_BLOCK_BYTES
from trimast.process.tree_walk import walk_tree

ENTRIES_MAX: Final = 10_000
"""A larger tree counts as written to, since the reports of other tasks wait for the search."""
_TIMESTAMP_LAG_S: Final = 0.05
"""The kernel stamps files with the time of its last tick."""
_WRITTEN_BYTES_PER_S_MIN: Final = 10 * 1024**2
_WRITE_BYTES_MAX: Final = 2 * 1024**3
"""Linux writes no more in one call; see write(2)."""
UNEXPLAINED_ATTEMPTS_MAX: Final = 2
"""If nobody is known to have filled the disk, only this many attempts of an instance are repeated
for free, since it may have done so itself."""
_REMEMBERED_ATTEMPTS_MAX: Final = 10_000
_WARNING: Final = (
    "the agent's disk may have been full for a while; no failed write was found, but check the"
    " results if the program ignores errors"
)
_START_HINT: Final = " (the agent's disk may have been full)"


@dataclass(slots=True)
class _Exposure:
    """What is known about a launch that ran while the disk was full.

    Attributes:
        since_s: When the disk last had room before, or None if no search of its sandbox is due.
        report_count: How often a shortage was reported. It shows one that came during a search.
        is_innocent: Whether another user has filled the disk, or None if that is unknown.
    """

    since_s: float | None = None
    report_count: int = 0
    has_written: bool = False
    is_innocent: bool | None = None


class FailedWrites:
    """The launches of jobs whose writes may have failed. A framework judges its tasks by itself.

    Args:
        list_writable: Returns the directories in which a launch can write.
        find_deleted_file_writers: Returns the launches that may have written to a deleted file
            since the given times of the wall clock.
    """

    def __init__(
        self,
        list_writable: Callable[[LaunchId], Awaitable[list[Path]]],
        find_deleted_file_writers: Callable[[Mapping[LaunchId, float]], Awaitable[set[LaunchId]]],
    ) -> None:
        self._list_writable = list_writable
        self._find_deleted_file_writers = find_deleted_file_writers
        self._unexplained = deque[tuple[JobName, int]](maxlen=_REMEMBERED_ATTEMPTS_MAX)
        """The instance of each attempt that was excused although nobody could be blamed."""
        self._exposures: dict[LaunchId, _Exposure] = {}

    def __contains__(self, launch: LaunchId) -> bool:
        return launch in self._exposures

    def add(self, launch: LaunchId, since_s: float, *, is_traceable: bool) -> None:
        """Record that the disk was full while a launch ran.

        Args:
            since_s: When the disk last had room, on the wall clock.
            is_traceable: Whether a failed write would show in the times of the sandbox's files.
        """
        exposure = self._exposures.setdefault(launch, _Exposure())
        exposure.report_count += 1
        exposure.has_written |= not is_traceable
        if exposure.since_s is None or since_s < exposure.since_s:
            exposure.since_s = since_s

    def add_warning(self, launch: LaunchId) -> None:
        """Record a shortage that leads only to a warning; see `Shortage.is_warning`."""
        exposure = self._exposures.setdefault(launch, _Exposure())
        exposure.report_count = max(exposure.report_count, 1)

    def assign_blame(self, launch: LaunchId, *, is_innocent: bool) -> None:
        """Record whether another user has filled the disk. Once is enough to excuse a launch."""
        exposure = self._exposures.setdefault(launch, _Exposure())
        exposure.is_innocent = exposure.is_innocent or is_innocent

    def assume_written(self, launch: LaunchId) -> None:
        """Decide against a launch whose search is due, since it has files that no search sees."""
        exposure = self._exposures.get(launch)
        if exposure is not None and exposure.since_s is not None:
            exposure.has_written = True

    async def check_deleted_files(self) -> None:
        """Look for writes to deleted files, which leave no trace once they are closed."""
        if undecided := self._list_undecided():
            for launch in await self._find_deleted_file_writers(undecided):
                self.assume_written(launch)

    async def find_unharmed(self) -> list[ClearShortage]:
        """Search the sandboxes as soon as the disk has room, since later writes are harmless."""
        searched_s = time.time()
        counts = {launch: self._exposures[launch].report_count for launch in self._list_undecided()}
        await self.check_deleted_files()
        orders = []
        for launch, report_count in counts.items():
            exposure = self._exposures[launch]
            await self._search(launch, exposure)
            # A shortage that was reported meanwhile needs a whole search of its own.
            if not exposure.has_written and exposure.report_count == report_count:
                exposure.since_s = None
                orders.append(ClearShortage(launch, searched_s))
        return orders

    async def amend(self, event: ev.AgentEvent) -> ev.AgentEvent:
        """Return an event, changed if it would charge a victim or accept incomplete results."""
        launch = find_finished_launch(event)
        if launch is None or launch not in self:
            return event
        exposure = self._exposures[launch]
        await self._search(launch, exposure)
        del self._exposures[launch]
        has_written = exposure.has_written
        if isinstance(event, ev.StartFailed):
            return self._amend_failed_start(launch, exposure, event)
        if isinstance(event, ev.ProcessExited) and exposure.report_count and not has_written:
            # Some failures leave no trace, such as that of `mkdir`. To repeat every such attempt
            # would let one user destroy the work of all others, so its owner decides.
            event = replace(event, disk_warning=_WARNING)
        # Many programs ignore a failed write, above all to stdout, and exit with 0.
        if isinstance(event, ev.ProcessExited) and (has_written or event.exit_code != 0):
            is_excused = self._excuse(launch, exposure)
            return replace(event, is_excused=is_excused, may_have_partial_files=has_written)
        if isinstance(event, ev.ProcessVanished):
            return replace(event, may_have_partial_files=has_written)
        return event

    def _amend_failed_start(
        self, launch: LaunchId, exposure: _Exposure, event: ev.StartFailed
    ) -> ev.StartFailed:
        reason = event.reason
        # A program such as podman cannot write its own error to a full disk.
        if not event.is_revoked and not event.is_declined:
            reason += _START_HINT
        is_declined = self._excuse(launch, exposure) or event.is_declined
        return replace(event, reason=reason, is_declined=is_declined)

    def _list_undecided(self) -> dict[LaunchId, float]:
        """Return the earliest suspect file time of each launch that may yet be found unharmed."""
        return {
            launch: exposure.since_s - _TIMESTAMP_LAG_S
            for launch, exposure in self._exposures.items()
            if exposure.since_s is not None and not exposure.has_written
        }

    def _excuse(self, launch: LaunchId, exposure: _Exposure) -> bool:
        """Return whether an attempt is repeated for free, and count it if nobody is to blame."""
        if exposure.is_innocent is not None:
            return exposure.is_innocent
        # The attempt number is no count, since it continues that of earlier jobs with this name.
        attempt = InstanceId.parse(launch.key.task_id)
        instance = (attempt.job, attempt.number)
        if self._unexplained.count(instance) >= UNEXPLAINED_ATTEMPTS_MAX:
            return False
        self._unexplained.append(instance)
        return True

    async def _search(self, launch: LaunchId, exposure: _Exposure) -> None:
        roots = await self._list_writable(launch)
        since_s = exposure.since_s
        if since_s is None or exposure.has_written:
            return
        for root in roots:
            if await asyncio.to_thread(_has_changed, root, since_s - _TIMESTAMP_LAG_S):
                exposure.has_written = True
                return


def find_finished_launch(event: ev.AgentEvent) -> LaunchId | None:
    """Return the launch of which this is the last event, if any."""
    if isinstance(event, ev.ProcessExited | ev.ProcessVanished | ev.StartFailed):
        return LaunchId(event.key, event.fence)
    return None


def _has_changed(root: Path, since_s: float) -> bool:
    """Return whether a task may have written. Linux stamps a file before it allocates blocks."""
    try:
        # A file that was used and then deleted shows only in the time of its directory.
        return root.stat().st_ctime >= since_s or any(
            count > ENTRIES_MAX or estimate_end_of_write(entry.info) >= since_s
            for count, entry in enumerate(walk_tree(root), 1)
        )
    except OSError:
        return True


def estimate_end_of_write(info: os.stat_result) -> float:
    """Return until when the last write to a file may have lasted. Only its start is stamped."""
    if not stat.S_ISREG(info.st_mode):
        return info.st_ctime
    written_bytes = min(info.st_blocks * STAT_BLOCK_BYTES, _WRITE_BYTES_MAX)
    return info.st_ctime + written_bytes / _WRITTEN_BYTES_PER_S_MIN

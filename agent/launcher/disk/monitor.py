"""Notices when the disk is full, and marks the running tasks of jobs, whose writes may have failed.

The launcher does this because it also runs while the agent is busy or down. What follows from a
mark is decided in `agent/disk/failed_writes.py`.
"""

import os
import time
from collections.abc import Callable

from trimast.agent.launcher.disk.block_counters import ReadTotals
from trimast.agent.launcher.disk.quota_monitor import QuotaMonitor
from trimast.agent.launcher.disk.sampler import DiskSampler, Floors
from trimast.agent.launcher.disk.shortage_file import ShortageFile, adds_to
from trimast.agent.launcher.journal import Journal, records_of
from trimast.agent.launcher.launch import Launch
from trimast.agent.launcher.messages import ClearShortage, Hello, Shortage, ShortageReport
from trimast.agent.launcher.proc_stat import read_clock_ticks


class DiskMonitor:
    """The owner of `Launch.shortage`. It watches the disk of the journal."""

    def __init__(
        self,
        journal: Journal,
        send: Callable[[ShortageReport], None],
        read_totals: ReadTotals | None,
    ) -> None:
        self._journal = journal
        self._send = send
        self._sampler = DiskSampler(read_totals)
        self._quotas = QuotaMonitor(map(_find_owner, self._list_running()))
        self._file = ShortageFile(journal.directory)
        self._floors = self._file.read_floors()
        self._current: Shortage | None = None
        """The shortage at the last reading, if any."""
        self._recovered_s = 0.0
        """When the last shortage ended, on the wall clock."""
        self._at_quota_s: dict[int, float] = {}
        """The same for the quota of each uid."""
        self._expired_risk_ticks = 0
        """The end of a risk for which all affected launches are marked."""

    @property
    def due_s(self) -> float | None:
        """When `check` is due by the monotonic clock, or None if the agent has not asked for it."""
        return self._sampler.due_s if self._floors.bytes else None

    def subscribe(self, hello: Hello) -> tuple[ShortageReport, ...]:
        """Adopt the floors of a new agent, and return the marks that it has yet to learn."""
        if not (self._floors.bytes and hello.free_bytes_min):
            self._forget_readings()
        self._floors = Floors(hello.free_bytes_min, hello.free_inodes_min)
        self._file.write_floors(self._floors)
        return tuple(
            ShortageReport(launch.name, launch.shortage)
            for launch in self._journal.launches.values()
            if launch.shortage is not None
        )

    def check(self) -> None:
        """Read the free space. Call this when it is due, and before starts and exits."""
        if not self._floors.bytes:
            return
        sampled = self._sampler.sample(self._journal.fileno(), self._floors)
        if sampled is not None:
            self._file.add_shortage(sampled)
        recorded = self._file.read_observations()
        self._check_disk(sampled, recorded.shortage)
        self._check_quotas()
        self._check_risk(recorded.risk_until_ticks)

    def pause(self) -> None:
        """Note that no task runs. No reading follows, and the last writer's rate is over."""
        self._sampler.forget_trend()

    def clear(self, order: ClearShortage) -> None:
        """Clear a mark, or report it again if the disk has been full since the agent's search."""
        launch = self._journal.launches.get(order.launch)
        if launch is None or launch.shortage is None or not launch.is_live:
            return
        recovered_s = max(self._recovered_s, self._at_quota_s.get(_find_owner(launch), 0.0))
        is_outdated = self._current is not None or recovered_s > order.searched_s
        if is_outdated or launch.shortage.lacks_inodes:
            self._send(ShortageReport(launch.name, launch.shortage))
            return
        # The mark stays, so that an agent which restarts before the exit still gives its warning.
        launch.shortage = Shortage(launch.shortage.since_s, lacks_inodes=False, is_warning=True)
        self._journal.append(records_of(launch))

    def repeat_marks(self, ended: list[Launch]) -> None:
        """Report marks again before exits, since the agent may have counted on `clear`."""
        for launch in ended:
            if launch.shortage is not None and self._floors.bytes:
                self._send(ShortageReport(launch.name, launch.shortage))

    def close(self) -> None:
        self._quotas.close()
        self._file.close()

    def _check_disk(self, sampled: Shortage | None, recorded: Shortage | None) -> None:
        previous = self._current
        self._current = None if sampled is None or sampled.is_warning else sampled
        shortages = list(filter(None, (recorded, sampled, previous)))
        if not shortages:
            return
        for launch in self._list_running():
            for shortage in shortages:
                self._mark(launch, shortage)
        if self._current is not None:
            return
        self._record_marks()
        self._file.remove_shortage()
        self._file.write_floors(self._floors)  # There may have been no room for the file.
        if not all(shortage.is_warning for shortage in shortages):
            self._recovered_s = time.time()

    def _check_quotas(self) -> None:
        shortages = self._quotas.sample(self._journal.fileno(), self._floors)
        if not shortages:
            return
        self._at_quota_s |= dict.fromkeys(shortages, time.time())
        for launch in self._list_running():
            shortage = shortages.get(_find_owner(launch))
            if shortage is not None:
                self._mark_and_record(launch, shortage)

    def _check_risk(self, until_ticks: int) -> None:
        """Warn the launches that ran during a large preallocation; see `fallocate_monitor.py`."""
        if until_ticks == self._expired_risk_ticks:
            return
        warning = Shortage(time.time(), lacks_inodes=False, is_warning=True)
        for launch in self._list_running():
            if launch.start_ticks <= until_ticks:
                self._mark_and_record(launch, warning)
        if read_clock_ticks() > until_ticks:
            self._expired_risk_ticks = until_ticks

    def _forget_readings(self) -> None:
        """Keep a shortage or a trend from lasting for as long as the disk is not watched."""
        self._current = None
        self._file.remove_shortage()
        self._sampler.forget_trend()

    def _list_running(self) -> list[Launch]:
        launches = self._journal.launches.values()
        return [launch for launch in launches if launch.is_live and launch.is_of_job]

    def _mark(self, launch: Launch, shortage: Shortage) -> bool:
        """Mark a launch, and return whether that has changed its mark."""
        if not adds_to(shortage, launch.shortage):
            return False
        launch.shortage = shortage
        self._send(ShortageReport(launch.name, shortage))
        return True

    def _mark_and_record(self, launch: Launch, shortage: Shortage) -> None:
        is_new = self._mark(launch, shortage)
        if is_new and self._current is None:
            self._journal.append(records_of(launch))

    def _record_marks(self) -> None:
        """Record the marks once there is room. The journal's reserved space is for exits."""
        for launch in self._journal.launches.values():
            if launch.is_live and launch.shortage is not None:
                self._journal.append(records_of(launch))


def _find_owner(launch: Launch) -> int:
    """Return the uid whose quota a task uses. Without a sandbox, that is the launcher's own."""
    try:
        return os.stat(launch.directory).st_uid
    except OSError:
        return os.geteuid()

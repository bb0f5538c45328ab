"""Delays non-urgent reports, so that many share one fsync and one wakeup of the agent.

A report is not urgent if a prefetched task has already taken over, because no core is idle
meanwhile. If such a task exits quickly, its exit report replaces its start report. All other
reports are sent immediately.
"""

from itertools import takewhile
from typing import Final

from agent.launcher.messages import LaunchPhase, Report, TaskReport
from trimast.model.ids import LaunchId

DELAY_S: Final = 0.02


class Outbox:
    """The reports that are waiting to be sent. Times are seconds on a monotonic clock."""

    def __init__(self) -> None:
        self._reports: list[Report] = []
        self._starts: dict[LaunchId, tuple[float, Report]] = {}
        """The delayed start reports and their due times by launch, earliest first."""
        self._may_wait: set[tuple[LaunchId, LaunchPhase]] = set()
        self._due_s = 0.0

    def note_successor(self, ended: LaunchId, successor: LaunchId) -> None:
        """Note that `successor` is about to replace `ended`, so their reports may be delayed."""
        self._may_wait |= {(ended, LaunchPhase.ENDED), (successor, LaunchPhase.RUNNING)}

    def add(self, report: Report, now_s: float) -> None:
        may_wait = False
        if isinstance(report, TaskReport):
            name = report.launch
            may_wait = (name, report.phase) in self._may_wait
            self._may_wait -= {(name, report.phase), (name, LaunchPhase.RUNNING)}
            self._starts.pop(name, None)
            if may_wait and report.phase is LaunchPhase.RUNNING:
                self._starts[name] = now_s + DELAY_S, report
                return
        self._reports.append(report)
        if not may_wait:
            self._due_s = 0.0

    def next_s(self) -> float | None:
        """Return when the next report is due, or None if there is none."""
        if self._reports:
            return self._due_s
        return next((max(due_s, self._due_s) for due_s, _ in self._starts.values()), None)

    def take(self, now_s: float) -> list[Report]:
        """Remove and return the reports that are due, in order."""
        if now_s < self._due_s:
            return []
        due = list(takewhile(lambda name: self._starts[name][0] <= now_s, self._starts))
        reports = self._reports + [self._starts.pop(name)[1] for name in due]
        if reports:
            self._reports, self._due_s = [], now_s + DELAY_S
        return reports

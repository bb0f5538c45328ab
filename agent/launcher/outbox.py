"""Delays reports that nobody waits for, so that many share an fsync and a wake-up of the agent.

These are the reports about tasks in a line: the next one has started already, so no core stands
still meanwhile. If such a task ends within a moment, the report of its end replaces that of its
start. All other reports go at once.
"""

from itertools import takewhile
from typing import Final

from agent.launcher.messages import LaunchPhase, Report, TaskReport
from trimast.model.ids import LaunchId

DELAY_S: Final = 0.02


class Outbox:
    """Times are seconds of a monotonic clock."""

    def __init__(self) -> None:
        self._reports: list[Report] = []
        self._starts: dict[LaunchId, tuple[float, Report]] = {}
        """By launch, each with the time when it is due; the earliest first."""
        self._may_wait: set[tuple[LaunchId, LaunchPhase]] = set()
        self._due_s = 0.0

    def note_successor(self, ended: LaunchId, successor: LaunchId) -> None:
        """One launch is about to start in the place of another."""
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
        """When `take` has something to return; None if nothing waits."""
        if self._reports:
            return self._due_s
        return next((max(due_s, self._due_s) for due_s, _ in self._starts.values()), None)

    def take(self, now_s: float) -> list[Report]:
        """The reports to send now, in their order."""
        if now_s < self._due_s:
            return []
        due = list(takewhile(lambda name: self._starts[name][0] <= now_s, self._starts))
        reports = self._reports + [self._starts.pop(name)[1] for name in due]
        if reports:
            self._reports, self._due_s = [], now_s + DELAY_S
        return reports

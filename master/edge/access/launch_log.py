"""Records the launches and resource changes of frameworks in `launches.jsonl`.

The file is identical on all masters. There may be thousands of launches a second, so each framework
gets one line per log entry. A separate file keeps launches from displacing the audit records of
users.
"""

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from master.edge.access.audit_log import REASON_MAX, AuditLog
from master.registry.command import Entry
from master.registry.launches import LaunchGroup, LaunchTask
from master.registry.outcome import Outcome
from master.registry.reservations import ConvertResources
from trimast.edge.access.chained_file import BYTES_MAX
from trimast.model.refusal import Refused

LAUNCHES: Final = "launches.jsonl"
TEXT_MAX: Final = 8_000
"""The maximum number of characters in a line. Any excess starts another line."""
FrameworkCommand = LaunchTask | LaunchGroup | ConvertResources
"""The commands that this log records."""


def _soon(action: Callable[[], None]) -> None:
    asyncio.get_running_loop().call_soon(action)


@dataclass(slots=True)
class _Line:
    at: tuple[int, int]
    at_ms: int
    by: str
    refusal: str | None
    action: str


class LaunchLog(AuditLog):
    """The audit log for the commands of frameworks.

    Args:
        soon: Schedules a function to run after the current log entry has been applied.
    """

    def __init__(
        self,
        folder: Path,
        bytes_max: int = BYTES_MAX,
        *,
        soon: Callable[[Callable[[], None]], None] = _soon,
    ) -> None:
        super().__init__(folder, bytes_max, name=LAUNCHES)
        self._soon = soon
        self._index = 0
        self._open: dict[tuple[str, str | None], _Line] = {}
        self._full: list[_Line] = []

    def note_launch(self, at: tuple[int, int], entry: Entry, outcome: Outcome, by: str) -> None:
        """Record an applied launch or resource change of a framework.

        Args:
            at: See `AuditLog.note`.
            by: The user who runs the framework.
        """
        assert isinstance(entry.command, FrameworkCommand)
        if at[0] != self._index:
            self.flush()
            self._index = at[0]
        if not self._open:
            self._soon(self.flush)
        prefix, detail = _describe(entry.command)
        refusal = outcome.detail[:REASON_MAX] if isinstance(outcome, Refused) else None
        line = self._open.get((prefix, refusal))
        if line is not None and len(line.action) + len(detail) < TEXT_MAX:
            line.at, line.action = at, f"{line.action}, {detail}"
            return
        if line is not None:
            self._full.append(line)
        action = f"{prefix}: {detail}"[:TEXT_MAX]
        self._open[prefix, refusal] = _Line(at, entry.at_ms, by, refusal, action)

    def flush(self) -> None:
        """Write the lines of the current entry, in the same order on all masters."""
        lines = sorted([*self._full, *self._open.values()], key=lambda line: line.at)
        self._full.clear()
        self._open.clear()
        for line in lines:
            if line.at > self._last:
                self._write(line.at, line.at_ms, line.by, line.action, line.refusal)

    def note_snapshot(self, index: int, at_ms: int) -> None:
        self.flush()
        super().note_snapshot(index, at_ms)


def _describe(command: FrameworkCommand) -> tuple[str, str]:
    """Return the action of a command and its details."""
    if isinstance(command, ConvertResources):
        return f"change resources for {command.framework_id}", str(command)
    tasks = ", ".join(task.task_id for task in command.tasks)
    return f"launch tasks of {command.framework_id}", tasks

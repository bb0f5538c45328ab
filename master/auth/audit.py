"""Writes the audit log and the launch log from committed commands."""

import asyncio
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from hashlib import sha256
from pathlib import Path
from typing import Any, Final

from trimast.auth.hash_chain import BYTES_MAX, ChainedFile
from trimast.master.registry.command import Entry
from trimast.master.registry.outcome import Outcome
from trimast.master.registry.reservations import ConvertResources
from trimast.master.registry.tasks import LaunchGroup, LaunchTask
from trimast.model.refusal import Refused
from trimast.model.units import format_iso_timestamp

NAME: Final = "audit.jsonl"
REASON_MAX: Final = 300
ACTION_MAX: Final = 1_000
_WHOLE_ENTRY: Final = 1 << 32
"""A position after all commands of a log entry."""
_INDEX: Final = re.compile(rb', "index": (\d+), "place": (\d+), "by": ')


@dataclass(frozen=True, slots=True)
class AuditCheck:
    """The result of an integrity check of the audit log.

    Attributes:
        errors: The evidence that the file was modified. It is empty if the file is intact.
        lines: The number of lines in the range.
        first_index, last_index: The log indexes of the oldest and newest line in the range, or 0 if
            there is none. Lines before a gap are excluded.
        digest: The hash of the lines in the range, which is the same on all masters.
    """

    errors: tuple[str, ...]
    lines: int
    first_index: int
    last_index: int
    digest: bytes


class AuditLog:
    """The audit log of this master.

    Args:
        directory: The data directory. It need not exist until the first command is applied.
    """

    def __init__(self, directory: Path, bytes_max: int = BYTES_MAX, *, name: str = NAME) -> None:
        self._file = ChainedFile(directory / name, bytes_max)
        self._last = _position_of(self._file.newest() or {})

    def record(self, at: tuple[int, int], entry: Entry, outcome: Outcome) -> None:
        """Record an applied command that a user requested.

        Commands are applied again after a restart, but each is written only once.

        Args:
            at: The index of the log entry and the command's position in it. The index alone is not
                unique, because one entry holds the commands of many users under load.
        """
        if at <= self._last:
            return
        if entry.is_refusal_folded and isinstance(outcome, Refused):
            return
        action = str(entry.command)[:ACTION_MAX]
        self._write(at, entry.at_ms, entry.by, action, _refusal_of(outcome))

    def record_snapshot(self, index: int, at_ms: int) -> None:
        """Record that another master's snapshot has replaced the entries up to `index`."""
        if index > self._last[0]:
            action = "receive a snapshot from another master, which has the entries before this one"
            self._write((index, _WHOLE_ENTRY), at_ms, "", action, None)

    def record_restore(self, index: int, at_ms: int, by: str, backup: str) -> None:
        """Record that the cluster begins after `index`, from the backup with this description."""
        self._write((index, 0), at_ms, by, f"restore the cluster from {backup}", None)

    def _write(
        self, at: tuple[int, int], at_ms: int, by: str, action: str, refusal: str | None
    ) -> None:
        time = format_iso_timestamp(at_ms)
        record: dict[str, str | int] = {"at": time, "index": at[0], "place": at[1]}
        record |= {"by": by, "action": action}
        if refusal is not None:
            record["refused"] = refusal
        self._file.append(record)
        self._last = at

    def sync(self) -> None:
        """Sync the file to disk. Call this from any thread before a snapshot is written.

        Log entries before a snapshot are not applied again after a power failure.
        """
        self._file.sync()

    def lines(self, by: str, last: int) -> Iterator[bytes]:
        """See `ChainedFile.lines`."""
        return self._file.lines(by, last)

    def check(self, first_index: int = 0, last_index: int = 0) -> AuditCheck:
        """Check the file for tampering. This blocks.

        Args:
            first_index, last_index: The range to compare with other masters. 0 means no limit.

        Raises:
            OSError: The file cannot be read.
        """
        lines = _Range(first_index, last_index or _WHOLE_ENTRY)
        errors = self._file.check(lines.add).errors
        return AuditCheck(errors, lines.count, lines.first, lines.last, lines.digest.digest())


class _Range:
    """The lines in a range of log indexes, after the last gap."""

    def __init__(self, first: int, last: int) -> None:
        self._bounds = range(first, last + 1)
        self._reset()

    def _reset(self) -> None:
        self.count = self.first = self.last = 0
        self.digest = sha256()

    def add(self, line: bytes) -> None:
        found = _INDEX.search(line)
        if found is None:
            return
        index = int(found[1])
        if int(found[2]) == _WHOLE_ENTRY:
            self._reset()
        elif index in self._bounds:
            self.count += 1
            self.first = self.first or index
            self.last = index
            self.digest.update(line)


def _refusal_of(outcome: Outcome) -> str | None:
    if isinstance(outcome, Refused):
        return outcome.detail[:REASON_MAX]
    return None


def _position_of(record: Mapping[str, Any]) -> tuple[int, int]:
    index = record.get("index")
    place = record.get("place")
    if isinstance(index, int) and isinstance(place, int):
        return index, place
    return 0, 0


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
    """Records the launches and resource changes of frameworks in `launches.jsonl`.

    The file is identical on all masters. There may be thousands of launches a second, so each
    framework gets one line per log entry. A separate file keeps launches from displacing the audit
    records of users.

    Args:
        soon: Schedules a function to run after the current log entry has been applied.
    """

    def __init__(
        self,
        directory: Path,
        bytes_max: int = BYTES_MAX,
        *,
        soon: Callable[[Callable[[], None]], None] = _soon,
    ) -> None:
        super().__init__(directory, bytes_max, name=LAUNCHES)
        self._soon = soon
        self._index = 0
        self._open: dict[tuple[str, str | None], _Line] = {}
        self._full: list[_Line] = []

    def record_launch(self, at: tuple[int, int], entry: Entry, outcome: Outcome, by: str) -> None:
        """Record an applied launch or resource change of a framework.

        Args:
            at: See `AuditLog.record`.
            by: The user who runs the framework.
        """
        assert isinstance(entry.command, FrameworkCommand)
        if at[0] != self._index:
            self.flush()
            self._index = at[0]
        if not self._open:
            self._soon(self.flush)
        prefix, detail = _describe(entry.command)
        refusal = _refusal_of(outcome)
        line = self._open.get((prefix, refusal))
        if line is not None and len(line.action) + len(detail) < TEXT_MAX:
            line.at = at
            line.action = f"{line.action}, {detail}"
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

    def record_snapshot(self, index: int, at_ms: int) -> None:
        self.flush()
        super().record_snapshot(index, at_ms)


def _describe(command: FrameworkCommand) -> tuple[str, str]:
    """Return the action of a command and its details."""
    if isinstance(command, ConvertResources):
        return f"change resources for {command.framework_id}", str(command)
    tasks = ", ".join(task.task_id for task in command.tasks)
    return f"launch tasks of {command.framework_id}", tasks

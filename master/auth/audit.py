"""Writes the audit log and the launch log from committed commands."""

import asyncio
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from hashlib import sha256
from io import BytesIO
from pathlib import Path
from typing import Any, Final

from msgspec import Struct

from trimast.auth.hash_chain import BYTES_MAX, ChainedFile
from trimast.master.auth.audit_gaps import (
    GAP_PLACE,
    describe_gap,
    find_position,
    is_gap,
    merge_records,
    parse_records,
)
from trimast.master.registry.command import Entry
from trimast.master.registry.frameworks.reservations import ConvertResources
from trimast.master.registry.frameworks.tasks import LaunchGroup, LaunchTask
from trimast.master.registry.outcome import Outcome
from trimast.model.refusal import Refused
from trimast.model.units import format_iso_timestamp

NAME: Final = "audit.jsonl"
REASON_MAX: Final = 300
ACTION_MAX: Final = 1_000


class AuditCheck(Struct, frozen=True):
    """The result of an integrity check of the audit log.

    Attributes:
        errors: The evidence that the file was modified. It is empty if the file is intact.
        lines: The number of lines in the range.
        first_index, last_index: The log indexes of the oldest and newest line in the range, or 0 if
            there is none. Lines before a gap are excluded.
        digest: The hash of the lines in the range, which is the same on all masters.
        is_partial: Whether the log has a gap, or rotation has removed its beginning.
    """

    errors: tuple[str, ...]
    lines: int
    first_index: int
    last_index: int
    digest: bytes
    is_partial: bool


class AuditLog:
    """The audit log of this master.

    Args:
        directory: The data directory. It need not exist until the first command is applied.

    Attributes:
        snapshot_index: The index of the last snapshot that has left a gap in this process, or 0.
    """

    def __init__(self, directory: Path, bytes_max: int = BYTES_MAX, *, name: str = NAME) -> None:
        self._file = ChainedFile(directory / name, bytes_max)
        self._bytes_max = bytes_max
        self._last = _position_of(self._file.newest() or {})
        self.snapshot_index = 0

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
            self._file.append(describe_gap(index, format_iso_timestamp(at_ms)))
            self._last = (index, GAP_PLACE)
            self.snapshot_index = index

    def record_start(self, index: int, at_ms: int) -> None:
        """Record a gap if this master starts from its own snapshot at `index`, but has no log."""
        if self._last == (0, 0):
            self.record_snapshot(index, at_ms)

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

    def lines_until(self, last_index: int) -> Iterator[bytes]:
        """Yield the lines up to a log index, and the next one, which may be a gap. This blocks."""
        for line in self._file.lines():
            yield line
            position = find_position(line)
            if position is not None and position[0] > last_index:
                return

    def find_last_gap(self) -> int:
        """Return the log index at which the last gap ends, or 0. This blocks, or raises OSError."""
        marker = b'"place": %d' % GAP_PLACE
        positions = (find_position(line) for line in self._file.lines() if marker in line)
        return max((position[0] for position in positions if position), default=0)

    def fill_gaps(self, copy: bytes, last_index: int) -> None:
        """Add the missing entries from another master's `lines_until`. Like `find_last_gap`."""
        other = parse_records(BytesIO(copy))

        def merge(lines: Iterator[bytes]) -> Iterable[bytes]:
            own = parse_records(lines)
            return merge_records(own, other, last_index, 2 * self._bytes_max).values()

        self._file.rewrite(merge)

    def check(self, first_index: int = 0, last_index: int = 0) -> AuditCheck:
        """Check the file for tampering. This blocks.

        Args:
            first_index, last_index: The range to compare with other masters. 0 means no limit.

        Raises:
            OSError: The file cannot be read.
        """
        lines = _Range(first_index, last_index or sys.maxsize)
        result = self._file.check(lines.add)
        return AuditCheck(
            errors=result.errors,
            lines=lines.count,
            first_index=lines.first,
            last_index=lines.last,
            digest=lines.digest.digest(),
            is_partial=lines.has_gap or not result.has_beginning,
        )


class _Range:
    """The lines in a range of log indexes, after the last gap."""

    def __init__(self, first: int, last: int) -> None:
        self._bounds = range(first, last + 1)
        self.has_gap = False
        self._reset()

    def _reset(self) -> None:
        self.count = self.first = self.last = 0
        self.digest = sha256()

    def add(self, line: bytes) -> None:
        position = find_position(line)
        if position is None:
            return
        index, _ = position
        if is_gap(position):
            self.has_gap = True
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


class _Line(Struct):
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

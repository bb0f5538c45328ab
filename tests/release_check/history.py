"""The runs of a part, in a directory with a log and a record for each: `1.log`, `1.json`, ..."""

import fcntl
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from enum import StrEnum
from pathlib import Path

import msgspec

from tests.release_check.output import Findings
from tests.release_check.parts import Part


class Result(StrEnum):
    PASSED = "passed"
    FAILED = "FAILED"
    SKIPPED = "SKIPPED"
    PARTLY_SKIPPED = "PARTLY SKIPPED"
    DIRTY = "DIRTY"
    UNFINISHED = "unfinished"


@dataclass(frozen=True, slots=True)
class Revision:
    commit: str
    is_dirty: bool

    def __str__(self) -> str:
        return f"{self.commit}-dirty" if self.is_dirty else self.commit


@dataclass(frozen=True, slots=True)
class Run:
    """A run of a part. It has no exit code while it is running, or if it was interrupted."""

    number: int
    command: list[str]
    revision: Revision
    exit_code: int | None = None
    duration_s: int = 0
    findings: Findings = field(default_factory=Findings)

    @property
    def result(self) -> Result:
        findings = self.findings
        if self.exit_code is None:
            return Result.UNFINISHED
        if self.exit_code != 0 or findings.failed or findings.stray_messages:
            return Result.FAILED
        if findings.skipped or findings.skip_reasons:
            return Result.PARTLY_SKIPPED if findings.passed else Result.SKIPPED
        if self.revision.is_dirty:
            return Result.DIRTY  # The run has tested files that no commit has.
        return Result.PASSED


class AlreadyRunning(Exception):
    """Another process runs the part."""


class History:
    def __init__(self, checkout: Path, part: Part) -> None:
        self._directory = checkout / part.history_directory / part.name
        self._command = part.command

    def last_number(self) -> int:
        return max((int(path.stem) for path in self._directory.glob("*.json")), default=0)

    def log_path(self, run: Run) -> Path:
        return self._directory / f"{run.number}.log"

    def read_last(self) -> Run | None:
        """Return the last run, unless the part had another command, and so other tests."""
        path = self._directory / f"{self.last_number()}.json"
        if not path.exists():
            return None
        run = msgspec.json.decode(path.read_bytes(), type=Run)
        return run if run.command == self._command else None

    def save(self, run: Run) -> None:
        """Write the record atomically. The caller holds the lock."""
        temporary = self._directory / "record.tmp"
        temporary.write_bytes(msgspec.json.encode(run))
        temporary.replace(self._directory / f"{run.number}.json")

    @contextmanager
    def lock(self) -> Iterator[int]:
        """Yield a file descriptor that locks the part, or raise AlreadyRunning."""
        self._directory.mkdir(parents=True, exist_ok=True)
        with (self._directory / "lock").open("w") as file:
            try:
                fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                raise AlreadyRunning from None
            yield file.fileno()

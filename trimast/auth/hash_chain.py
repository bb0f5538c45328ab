"""A tamper-evident log file in which each record contains the hash of the previous line.

A line is a JSON object. Its last field, `previous`, is the SHA-256 of the line before it, and is
empty in the first line. An attacker who changes, removes or inserts a line has to rewrite all later
ones, and a running process still knows the hash of the newest line.

Source: Schneier and Kelsey, "Secure Audit Logs to Support Computer Forensics", 1999, section 3.
"""

import json
import os
import re
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from hashlib import sha256
from pathlib import Path
from threading import Lock
from typing import IO, Any, Final

import structlog
from msgspec import Struct

from trimast.process.background_writer import BackgroundWriter
from trimast.process.durable_files import replace_file, sync_directory

log = structlog.get_logger()

BYTES_MAX: Final = 64 * 1024 * 1024
"""At this size, the file is rotated to `.1`, replacing the previous one."""
LINE_BYTES_MAX: Final = 64 * 1024
PROBLEMS_MAX: Final = 10
UNWRITTEN_MAX: Final = 10_000
"""How many lines are buffered while the disk is full. `check` reports any that are dropped."""
QUEUED_BYTES_MAX: Final = 16 * 1024 * 1024
"""How much is buffered while the disk hangs. `check` reports any lines that are dropped."""
FLUSH_TIMEOUT_S: Final = 5.0
_CHAINED: Final = re.compile(rb'(\{.*), "previous": "([0-9a-f]{64}|)"\}\n', re.DOTALL)


class VerificationResult(Struct, frozen=True):
    """The result of verifying a file.

    Attributes:
        lines: The number of lines with a digest.
        errors: Descriptions of the first PROBLEMS_MAX signs of tampering.
        has_beginning: False if rotation has removed the oldest lines.
    """

    lines: int
    errors: tuple[str, ...]
    has_beginning: bool = True


class ChainedFile:
    """An append-only, hash-chained file. Its directory need not exist before the first record.

    `append` never waits for the disk. All other methods do, so a server calls them in a thread.
    """

    def __init__(self, path: Path, bytes_max: int = BYTES_MAX) -> None:
        self._path = path
        self._old = path.with_name(f"{path.name}.1")
        self._bytes_max = bytes_max
        self._newest: str | None = None
        """Digest of the newest line; None before the first record of this process."""
        self._lock = Lock()
        """Keeps the file and `_newest` consistent for `check`."""
        self._unwritten: deque[bytes] = deque(maxlen=UNWRITTEN_MAX)
        self._writer = BackgroundWriter(path.name, self._write_records, bytes_max=QUEUED_BYTES_MAX)

    def append(self, record: Mapping[str, str | int]) -> None:
        """Queue a line, from any thread. If the disk is full, it is written before the next one.

        Args:
            record: Not empty, without `previous`, and at most LINE_BYTES_MAX as JSON.
        """
        self._writer.append(json.dumps(record).encode())

    def _write_records(self, records: Sequence[bytes], dropped: int) -> None:
        with self._lock:
            if self._newest is None:
                self._newest = self._recover()
            if dropped:
                log.error("audit_records_dropped", path=str(self._path), count=dropped)
                self._newest = _digest(b"")  # Break the chain, so that `check` reports the gap.
            lines = deque(self._unwritten)
            self._unwritten.clear()
            for record in records:
                line = _link(record, self._newest)
                self._newest = _digest(line)
                lines.append(line)
            try:
                while lines:
                    for _ in range(self._write(lines)):
                        lines.popleft()
            except OSError as error:
                self._unwritten.extend(lines)
                log.error("audit_log_not_written", path=str(self._path), error=str(error))

    def _write(self, lines: Sequence[bytes]) -> int:
        """Write lines until the file is due for rotation, and return their number.

        Raises:
            OSError: No line was written.
        """
        flags = os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC
        descriptor = os.open(self._path, flags, 0o600)
        try:
            size = os.fstat(descriptor).st_size
            data = bytearray()
            for line in lines:
                data += line
                if size + len(data) >= self._bytes_max:
                    break
            written = os.write(descriptor, data)
            if written < len(data):
                os.ftruncate(descriptor, size)
                raise OSError(f"only {written} of {len(data)} bytes fit on the disk")
        finally:
            os.close(descriptor)
        if size + len(data) >= self._bytes_max:
            with suppress(OSError):  # The next write tries again.
                self._path.replace(self._old)
        return data.count(b"\n")

    def _flush(self) -> None:
        """Wait for the queued lines, so that no reader gets an incomplete log. Raises OSError."""
        if not self._writer.flush(FLUSH_TIMEOUT_S):
            raise TimeoutError(
                f"the disk has not accepted the newest entries within {FLUSH_TIMEOUT_S:g} s"
            )

    def _recover(self) -> str:
        """Remove a line that a power failure has torn, and return the digest of the last line."""
        try:
            with self._path.open("r+b") as file:
                size = file.seek(0, os.SEEK_END)
                file.seek(max(0, size - LINE_BYTES_MAX))
                torn = len(file.read().rpartition(b"\n")[2])
                if torn:
                    file.truncate(size - torn)
        except OSError:
            pass  # The file does not exist yet, or the first write will report the error.
        last = next(self._newest_lines(), None)
        if last is None:
            return ""
        return _digest(last)

    def newest(self) -> Mapping[str, Any] | None:
        """Return the newest readable record on disk, or None."""
        for line in self._newest_lines():
            try:
                record = json.loads(line)
            except ValueError:
                continue
            if isinstance(record, dict):
                return record
        return None

    def _newest_lines(self) -> Iterator[bytes]:
        """Yield the last complete lines, newest first."""
        for path in (self._path, self._old):
            try:
                with path.open("rb") as file:
                    file.seek(max(0, path.stat().st_size - LINE_BYTES_MAX))
                    lines = file.read().splitlines(keepends=True)
            except OSError:
                continue
            yield from (line for line in reversed(lines) if line.endswith(b"\n"))

    def lines(self, by: str = "", last: int = 0) -> Iterator[bytes]:
        """Return the lines, oldest first. Raises OSError.

        Args:
            by: Only lines with this `by` field; "" for all.
            last: Only this many of the newest lines; 0 for all.
        """
        self._flush()
        found = (line for line in self._lines() if not by or _by(line) == by)
        if last:
            return iter(deque(found, last))
        return found

    def _lines(self) -> Iterator[bytes]:
        for path in (self._old, self._path):
            if path.exists():
                with path.open("rb") as file:
                    yield from file

    def sync(self) -> None:
        """Return once all that was appended is on the disk."""
        self._writer.flush(timeout_s=None)
        for path in (self._old, self._path):
            try:
                descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
            except FileNotFoundError:
                continue
            try:
                os.fsync(descriptor)
            except OSError as error:
                log.error("audit_log_not_synced", path=str(path), error=str(error))
            finally:
                os.close(descriptor)

    def rewrite(self, edit: Callable[[Iterator[bytes]], Iterable[bytes]]) -> None:
        """Durably replace all lines, with a new chain. A file that fails `check` stays as evidence.

        Args:
            edit: Gets the present lines, and returns the new records as JSON without `previous`.

        Raises:
            OSError: The file cannot be read or written.
        """
        if self.check().errors:
            return
        draft = self._path.with_name(f"{self._path.name}.new")
        with self._lock:
            if self._unwritten:
                raise OSError(f"the disk of {self._path} is full")
            newest = ""
            data = bytearray()
            for record in edit(self._lines()):
                line = _link(record, newest)
                newest = _digest(line)
                data += line
            try:
                replace_file(self._path, bytes(data), draft=draft, sync=True, mode=0o600)
                self._old.unlink(missing_ok=True)
                sync_directory(self._path.parent)
            finally:
                self._newest = None  # The next write reads it from whichever file is in place.
                draft.unlink(missing_ok=True)
            self._newest = newest

    def check(self, on_line: Callable[[bytes], None] = lambda _line: None) -> VerificationResult:
        """Verify the lines that have been appended so far.

        Args:
            on_line: Called for each line with a digest, without its digest.

        Raises:
            OSError: The file cannot be read.
        """
        self._flush()
        with self._lock:
            files = [
                (path, path.open("rb"), path.stat().st_size)
                for path in (self._old, self._path)
                if path.exists()
            ]
            newest = None if self._unwritten else self._newest
        return _check(self._path.name, files, newest, self._bytes_max, on_line)


def _check(
    name: str,
    files: Sequence[tuple[Path, IO[bytes], int]],
    newest: str | None,
    bytes_max: int,
    on_line: Callable[[bytes], None],
) -> VerificationResult:
    """Verify the hash chain.

    Args:
        files: The files with their sizes, oldest first.
        newest: The digest of the newest line; None if unknown.
    """
    count = 0
    errors = list[str]()
    before: str | None = None
    has_beginning = True
    for path, file, size in files:
        with file:
            for number, line in enumerate(file, 1):
                size -= len(line)
                if size < 0:
                    break  # This line was appended after the check began.
                found = _CHAINED.fullmatch(line)
                if found is None:
                    errors.append(f"{path.name}, line {number}: it has no digest")
                else:
                    count += 1
                    previous = found[2].decode()
                    # Only a full file is ever replaced, and its first line follows a removed one.
                    was_replaced = path.suffix == ".1" and path.stat().st_size >= bytes_max
                    if before is None and previous:
                        has_beginning = False
                        if not was_replaced:
                            errors.append(
                                f"{path.name}, line {number}: lines before it are missing"
                            )
                    elif before is not None and previous != before:
                        errors.append(
                            f"{path.name}, line {number}: the line before it was changed, or lines"
                            " between them were removed or added"
                        )
                    on_line(found[1])
                before = _digest(line)
    if newest is not None and newest != (before or ""):
        errors.append(f"{name}: the newest line was changed, or lines after it were removed")
    return VerificationResult(count, tuple(errors[:PROBLEMS_MAX]), has_beginning)


def unchain(lines: Iterable[bytes]) -> Iterator[tuple[bytes, bool]]:
    """Yield each record without `previous`, and whether that field matches the line before it."""
    before = ""
    for line in lines:
        if found := _CHAINED.fullmatch(line):
            yield found[1] + b"}", found[2].decode() == before
        before = _digest(line)


def _link(record: bytes, previous: str) -> bytes:
    return record.removesuffix(b"}") + f', "previous": "{previous}"}}\n'.encode()


def _by(line: bytes) -> str:
    try:
        return str(json.loads(line)["by"])
    except ValueError, KeyError, TypeError:
        return ""  # Cut short by a power failure.


def _digest(line: bytes) -> str:
    return sha256(line).hexdigest()

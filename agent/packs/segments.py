"""The archive of a checkpoint on the disk: the files `0`, `1`, ... of a directory, joined.

Each large file is a segment of its own. After the exit of its task, it becomes one by a hard link,
and so takes neither a copy nor further space. Small files share a segment, and so one fsync.

Segments never change, and those with the same name have the same contents. So the checkpoints of
an instance share them by hard links, and only new ones travel. All calls block.
"""

import errno
import hashlib
import os
from collections.abc import Callable, Generator, Iterable
from contextlib import suppress
from pathlib import Path
from typing import Final

from trimast.agent.sandbox.contents import Size
from trimast.agent.sandbox.fetcher.transfer import CHUNK_BYTES
from trimast.model.jobs.checkpoints import CheckpointId, TakenCheckpoint
from trimast.model.units import STAT_BLOCK_BYTES
from trimast.model.value import Value
from trimast.process.durable_files import write_all

COPIED_BYTES_MAX: Final = 64 * 1024
NAME_BYTES: Final = 16


class StillChanging(OSError):
    """A directory has changed while it was read."""

    def __init__(self) -> None:
        super().__init__("another process is still changing it")


class Segment(Value):
    name: bytes
    size_bytes: int


class HeldCheckpoint(Value):
    """The record of a checkpoint on this agent.

    Attributes:
        digest, size_bytes: The SHA-256 and the size of its archive.
        directory: Its path in the sandbox from which it was taken, or "" for any copy.
        changes_digest, changes_bytes, had_conflicts: As in `TakenCheckpoint`; unset for the copy
            of another agent's checkpoint.
        segments: Empty in older records, whose segments have no names.
        carried_bytes: The size of the part with the results outside the directory.
    """

    id: CheckpointId
    owner: str
    digest: bytes
    size_bytes: int
    segment_count: int
    directory: str = ""
    changes_digest: bytes = b""
    changes_bytes: int = 0
    had_conflicts: bool = False
    segments: tuple[Segment, ...] = ()
    carried_bytes: int = 0

    def measure(self, numbers: range) -> int:
        return sum(self.segments[number].size_bytes for number in numbers)

    def report(self, *, is_stored: bool = False) -> TakenCheckpoint:
        return TakenCheckpoint(
            self.digest,
            self.size_bytes,
            is_stored,
            is_empty=self.size_bytes == self.carried_bytes,
            changes_digest=self.changes_digest,
            changes_bytes=self.changes_bytes,
            had_conflicts=self.had_conflicts,
        )


class SegmentWriter:
    """Appends to the archive in an empty directory that no user can enter. Raises OSError.

    Args:
        find_room: Returns the space that copies of large files may take.

    Attributes:
        segments: The segments that are complete.
        size_bytes: The size of the archive.
    """

    def __init__(self, directory: Path, find_room: Callable[[], Size]) -> None:
        self.directory: Final = directory
        self.segments: list[Segment] = []
        self.size_bytes = 0
        self._find_room = find_room
        self._descriptor = os.open(directory, os.O_RDONLY | os.O_DIRECTORY)
        self._last: int | None = None
        self._last_digest = hashlib.sha256()

    def write(self, data: bytes) -> None:
        if self._last is None:
            self._last = self._create()
            self._last_digest = hashlib.sha256()
        write_all(self._last, data)
        self._last_digest.update(data)
        self.size_bytes += len(data)

    def end_segment(self) -> None:
        """Complete the segment to which `write` appends, if there is one."""
        if self._last is not None:
            name = self._last_digest.digest()[:NAME_BYTES]
            self.segments.append(Segment(name, os.fstat(self._last).st_size))
            os.close(self._last)
            self._last = None

    def add_file(self, file: int, info: os.stat_result, name: bytes) -> None:
        """Append an open regular file that no process changes any more."""
        # Copies of holes and of hard links would take space that the user has not paid for.
        is_paid = info.st_nlink == 1 and info.st_blocks * STAT_BLOCK_BYTES >= info.st_size
        if info.st_size > COPIED_BYTES_MAX or not is_paid:
            # An unprivileged agent may be unable to link to the files of a container.
            with suppress(OSError):
                self.link(f"/proc/self/fd/{file}", Segment(name, info.st_size))
                return
            self.require_room(info.st_size)
        for chunk in read_prefix(file, info.st_size):
            self.write(chunk)

    def link(self, path: str | Path, segment: Segment) -> None:
        self.end_segment()
        os.link(path, str(len(self.segments)), dst_dir_fd=self._descriptor)
        self._add(segment)

    def receive(self, segment: Segment, chunks: Iterable[bytes | memoryview]) -> None:
        """Append a segment of another agent."""
        self.end_segment()
        with open(self._create(), "wb") as file:
            for chunk in chunks:
                self.require_room(segment.size_bytes - file.tell())
                file.write(chunk)
        self._add(segment)

    def require_room(self, size_bytes: int) -> None:
        if self._find_room().bytes < size_bytes:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    def sync(self) -> None:
        """Make the complete segments durable."""
        for number in range(len(self.segments)):
            with open(self.directory / str(number), "rb", buffering=0) as segment:
                os.fsync(segment)

    def close(self) -> None:
        self.end_segment()
        os.close(self._descriptor)

    def _create(self) -> int:
        flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL
        return os.open(str(len(self.segments)), flags, 0o600, dir_fd=self._descriptor)

    def _add(self, segment: Segment) -> None:
        self.segments.append(segment)
        self.size_bytes += segment.size_bytes


def read_prefix(file: int, size_bytes: int, offset: int = 0) -> Generator[bytes]:
    """Yield an open file from `offset` up to `size_bytes`. Raises OSError, also if it is short."""
    while offset < size_bytes:
        chunk = os.pread(file, min(CHUNK_BYTES, size_bytes - offset), offset)
        if not chunk:
            raise StillChanging
        offset += len(chunk)
        yield chunk


def read_segments(directory: Path, numbers: range, size_bytes: int) -> Generator[bytes]:
    """Yield segments in chunks. Raises OSError, also if their size is not `size_bytes`."""
    read_bytes = 0
    for number in numbers:
        with open(directory / str(number), "rb", buffering=0) as segment:
            while read_bytes <= size_bytes and (chunk := segment.read(CHUNK_BYTES)):
                read_bytes += len(chunk)
                yield chunk
    if read_bytes != size_bytes:
        raise OSError(errno.EIO, "the size of a file has changed")

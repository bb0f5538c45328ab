"""The segment files of the write-ahead log: appends, flushes and removal."""

from collections.abc import Callable, Mapping, Sequence
from typing import Final, Protocol

from msgspec import Struct

from trimast.replication.storage.files import AppendOnlyFile, Directory

SUFFIX: Final = ".wal"


class _Segment(Struct):
    """One file of the log.

    Attributes:
        start: The log position of its first byte.
        last_index: The highest index of any entry in it, or 0 if all of its entries are void.
    """

    start: int
    last_index: int = 0

    @property
    def name(self) -> str:
        return f"{self.start:016x}{SUFFIX}"


class Segments:
    """The segments of the log, oldest first."""

    def __init__(self) -> None:
        self._all: list[_Segment] = []

    @property
    def is_empty(self) -> bool:
        return not self._all

    @property
    def newest_start(self) -> int:
        if not self._all:
            return 0
        return self._all[-1].start

    @property
    def oldest_start(self) -> int:
        if not self._all:
            return 0
        return self._all[0].start

    def begin(self, start: int) -> str:
        """Add a segment, and return the name of its file."""
        self._all.append(_Segment(start))
        return self._all[-1].name

    def drop_newest(self) -> None:
        self._all.pop()

    def hold(self, index: int) -> None:
        self._all[-1].last_index = max(self._all[-1].last_index, index)

    def make_void(self) -> None:
        for segment in self._all:
            segment.last_index = 0

    def take_unneeded(self, keep_from: int, synced_position: int) -> list[str]:
        """Remove and return the names of the oldest files with only entries before `keep_from`.

        A file is returned only after its successor is on disk.
        """
        unneeded: list[str] = []
        while (
            len(self._all) > 1
            and self._all[0].last_index < keep_from
            and self._all[1].start < synced_position
        ):
            unneeded.append(self._all.pop(0).name)
        return unneeded


class Appender(Protocol):
    def write_chunk(self, chunk: Chunk) -> None: ...

    def sync_file(self) -> None: ...


class Flush:
    """One write and sync of the log. The simulator calls `write` and `sync` separately.

    Args:
        small_writes: Write and sync other files. They run first, so that a term is on disk before
            anything that its leader has changed in the log.

    Attributes:
        is_marker: Whether the flush holds only a sync marker, which needs no sync itself.
    """

    def __init__(
        self,
        file: Appender,
        chunks: list[Chunk],
        *,
        small_writes: Sequence[Callable[[], None]] = (),
        is_marker: bool = False,
    ) -> None:
        self.small_writes: Final = small_writes
        self._file = file
        self._chunks = chunks
        self.is_marker: Final = is_marker
        self.size_bytes: Final = sum(len(chunk.data) for chunk in chunks)

    def perform(self) -> None:
        self.write()
        if not self.is_marker:
            self.sync()

    def write(self) -> None:
        for write in self.small_writes:
            write()
        for chunk in self._chunks:
            self._file.write_chunk(chunk)

    def sync(self) -> None:
        if self._chunks:
            self._file.sync_file()


class Flushable(Protocol):
    def take_flush(self) -> Flush | None: ...

    def flushed(self) -> None: ...

    def take_marker(self) -> Flush | None: ...

    def marker_written(self) -> None: ...


def flush_now(log: Flushable) -> None:
    """Write and sync all pending records."""
    flush = log.take_flush()
    if flush is not None:
        flush.perform()
        log.flushed()
    marker = log.take_marker()
    if marker is not None:
        marker.perform()
        log.marker_written()


def chunks_of(records: Sequence[bytes], new_segments: Mapping[int, str]) -> list[Chunk]:
    """Group records into one chunk per segment.

    Args:
        new_segments: The names of new files, by the index of their first record in `records`.
    """
    chunks: list[Chunk] = []
    first = 0
    for start, name in new_segments.items():
        if start > first:
            chunks.append(Chunk(None, b"".join(records[first:start])))
            first = start
        chunks.append(Chunk(name, b""))
    if chunks and chunks[-1].new_segment is not None:
        chunks[-1].data = b"".join(records[first:])
    else:
        chunks.append(Chunk(None, b"".join(records[first:])))
    return chunks


class Chunk(Struct):
    """The bytes for one segment.

    Attributes:
        new_segment: The name of a new file that starts with these bytes, or None to append to the
            current file.
    """

    new_segment: str | None
    data: bytes


class WalFile:
    """Implements `Appender`. One thread at a time uses it, which need not be the event loop's."""

    def __init__(self, directory: Directory) -> None:
        self._directory = directory
        self._file: AppendOnlyFile | None = None

    def reopen(self, name: str, end: int) -> None:
        """Open an existing segment for appending."""
        self._file = self._directory.open(name, end, preallocate=True)

    def write_chunk(self, chunk: Chunk) -> None:
        if chunk.new_segment is not None:
            if self._file is not None:
                self._file.finish()
            self._file = self._directory.create(chunk.new_segment, preallocate=True)
            self._directory.sync()
        assert self._file is not None
        self._file.append(chunk.data)

    def sync_file(self) -> None:
        assert self._file is not None
        self._file.sync()

    def close(self) -> None:
        if self._file is not None:
            self._file.close()
            self._file = None

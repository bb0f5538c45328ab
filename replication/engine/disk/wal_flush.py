"""One write of the log, which may run in another thread."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final, Protocol


class Appender(Protocol):
    def write_chunk(self, chunk: "Chunk") -> None: ...

    def sync_file(self) -> None: ...


class Flush:
    """One write and sync of the log. The simulator calls `write` and `sync` separately.

    Attributes:
        is_marker: Whether the flush holds only a sync marker, which needs no sync itself.
    """

    def __init__(self, file: Appender, chunks: "list[Chunk]", *, is_marker: bool = False) -> None:
        self._file = file
        self._chunks = chunks
        self.is_marker: Final = is_marker
        self.size_bytes: Final = sum(len(chunk.data) for chunk in chunks)

    def perform(self) -> None:
        self.write()
        if not self.is_marker:
            self.sync()

    def write(self) -> None:
        for chunk in self._chunks:
            self._file.write_chunk(chunk)

    def sync(self) -> None:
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


def chunks_of(records: Sequence[bytes], new_segments: Mapping[int, str]) -> "list[Chunk]":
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


@dataclass(slots=True)
class Chunk:
    """The bytes for one segment.

    Attributes:
        new_segment: The name of a new file that starts with these bytes, or None to append to the
            current file.
    """

    new_segment: str | None
    data: bytes

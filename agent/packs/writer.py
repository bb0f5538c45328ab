"""Writes the draft of a pack. All calls block, and raise OSError."""

import os
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Final

from trimast.agent.packs.format import (
    ENTRY,
    FRAME_BYTES,
    INNER_NAME,
    Entry,
    Head,
    PackKind,
    Row,
    Summary,
    Table,
    encode_frame,
    encode_table,
)
from trimast.agent.sandbox.sandboxes import PRIVATE
from trimast.process.durable_files import sync_directory, write_all

FULL_ATTEMPTS: Final = 512
FULL_BYTES: Final = 4 * 1024 * 1024
"""A pack is deleted as a whole, so it takes no further attempt once it is this large."""
_SYNC_THREADS: Final = 8
_ROW_BYTES: Final = 32
_NEW_FILE: Final = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_APPEND | os.O_CLOEXEC


class SyncFailed(OSError):
    """A blob may not be on the disk, and no further fsync of it would tell."""


class PackWriter:
    """A pack in the making.

    Args:
        draft: A free path. Everything that this creates has a name that begins with it.

    Attributes:
        entries: The records that are complete.
    """

    def __init__(self, draft: Path, owner: str, kind: PackKind, *, is_copy: bool = False) -> None:
        self.entries: list[Entry] = []
        self._table = Table(owner, kind, is_copy, b"")
        self._draft = draft
        self._blobs = Path(f"{draft}.blobs")
        self._file = os.open(draft, _NEW_FILE, 0o600)
        self._size_bytes = 0
        self._blob_bytes = 0
        self._pool: ThreadPoolExecutor | None = None
        self._syncs: list[Future[None]] = []

    @property
    def is_full(self) -> bool:
        size_bytes = self._size_bytes + self._blob_bytes
        return len(self.entries) >= FULL_ATTEMPTS or size_bytes >= FULL_BYTES

    @contextmanager
    def add_record(self, entry: Entry) -> Iterator[RecordWriter]:
        """Yield the writer of an attempt's record. An exception leaves nothing of that record."""
        record = RecordWriter(self, entry._replace(offset=self._size_bytes))
        sync_count = len(self._syncs)
        try:
            yield record
        except BaseException:
            os.ftruncate(self._file, record.entry.offset)
            self._size_bytes = record.entry.offset
            del self._syncs[sync_count:]
            for blob in range(1, record.entry.blob_count + 1):
                with suppress(FileNotFoundError):
                    os.unlink(self._blobs / entry.name_blob(blob))
            raise
        self._blob_bytes += record.entry.blob_bytes
        self.entries.append(record.entry._replace(length=self._size_bytes - record.entry.offset))

    def append(self, data: bytes) -> None:
        write_all(self._file, data)
        self._size_bytes += len(data)

    def locate_blob(self, name: str) -> Path:
        if self._pool is None:
            self._blobs.mkdir(PRIVATE)
            self._pool = ThreadPoolExecutor(_SYNC_THREADS, thread_name_prefix="pack-sync")
        return self._blobs / name

    def sync_soon(self, blob: Path) -> None:
        """Have the disk write a complete blob, while this thread goes on."""
        assert self._pool is not None
        self._syncs.append(self._pool.submit(_sync_file, blob))

    def finish(self) -> tuple[Path, Table]:
        """Make the pack durable. Return its file, or the directory that also has its blobs."""
        self._table.entries = b"".join(ENTRY.pack(*entry) for entry in self.entries)
        self.append(encode_table(self._table))
        os.fsync(self._file)
        if self._pool is None:
            return self._draft, self._table
        for synced in self._syncs:
            synced.result()
        os.rename(self._draft, self._blobs / INNER_NAME)
        sync_directory(self._blobs)
        return self._blobs, self._table

    def close(self) -> None:
        os.close(self._file)
        if self._pool is not None:
            self._pool.shutdown(cancel_futures=True)


class RecordWriter:
    """Gathers the rows of one attempt into frames."""

    def __init__(self, pack: PackWriter, entry: Entry) -> None:
        self.pack: Final = pack
        self.entry = entry
        self._rows: list[Row] = []
        self._data: list[bytes] = []
        self._frame_bytes = 0

    def add(self, row: Row, data: bytes = b"") -> None:
        self._rows.append(row)
        self._data.append(data)
        self._frame_bytes += _ROW_BYTES + len(row.path) + len(row.blocks) + len(data)
        if self._frame_bytes >= FRAME_BYTES:
            self.end_frame()

    def reserve_blob(self) -> tuple[int, Path]:
        """Return the number and the path of a further blob, which the caller creates."""
        self.entry = self.entry._replace(blob_count=self.entry.blob_count + 1)
        number = self.entry.blob_count
        return number, self.pack.locate_blob(self.entry.name_blob(number))

    def count_blob_bytes(self, size_bytes: int) -> None:
        self.entry = self.entry._replace(blob_bytes=self.entry.blob_bytes + size_bytes)

    def end_frame(self, summary: Summary | None = None) -> None:
        """Write the rows so far. With a summary, that ends the record."""
        self.pack.append(encode_frame(Head(self._rows, summary), b"".join(self._data)))
        self._rows = []
        self._data = []
        self._frame_bytes = 0


def _sync_file(path: Path) -> None:
    with open(path, "rb", buffering=0) as file:
        try:
            os.fsync(file)
        except OSError as error:
            raise SyncFailed(error.errno, error.strerror) from None

"""Reads the record of a sealed attempt. No byte leaves it unverified. All calls block."""

import os
import stat
from collections.abc import Callable, Generator, Iterator
from contextlib import closing, contextmanager
from typing import Self

from trimast.agent.packs.format import Frame, PackDamaged, Row, Summary, read_blob, read_frame
from trimast.agent.packs.store import DAMAGE_ERRNOS, PackStore, Sealed

_READ_AHEAD_BYTES = 16 * 1024


class PackDeleted(OSError):
    """The collector has deleted a pack since it was found."""


class Record:
    """The files of one attempt. Methods raise OSError, which may be PackDamaged or PackDeleted.

    Attributes:
        summary: None until the last frame has been read.
    """

    def __init__(self, store: PackStore, sealed: Sealed) -> None:
        self.summary: Summary | None = None
        self._store = store
        self._sealed = sealed
        self._position = 0
        self._buffer = b""
        self._buffer_offset = 0
        with self._classify_errors():
            self._file = store.open_pack(sealed.pack)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_error: object) -> None:
        self.close()

    def close(self) -> None:
        os.close(self._file)

    def read_frames(self) -> Iterator[tuple[Frame, Callable[[], bytes]]]:
        """Yield each frame, with a function that reads its data."""
        self._position = self._sealed.entry.offset
        while True:
            frame = read_frame(self._read_next)
            offset = self._position
            self._position += frame.data_bytes
            self.summary = frame.head.summary

            def read_data(frame: Frame = frame, offset: int = offset) -> bytes:
                return frame.check_data(self._read(offset, frame.data_bytes))

            yield frame, read_data
            if frame.head.summary is not None:
                return

    def read_rows(
        self, is_wanted: Callable[[Row], bool], *, is_listing: bool = False
    ) -> Iterator[tuple[Row, bytes]]:
        """Yield some rows, each with its contents unless those are in a blob or `is_listing`."""
        for frame, read_data in self.read_frames():
            data: bytes | None = b"" if is_listing else None
            end = 0
            for row in frame.head.rows:
                begin = end
                end += row.inline_bytes
                if is_wanted(row):
                    if data is None:
                        data = read_data()
                    yield row, data[begin:end]

    def read_contents(self, row: Row, data: bytes, begin: int, end: int) -> Generator[bytes]:
        """Yield a range of a file that `read_rows` has yielded."""
        if not row.blob:
            yield data[begin:end]
            return
        file = self.open_blob(row)
        try:
            yield from read_blob(file, row, begin, end)
        finally:
            os.close(file)

    def open_blob(self, row: Row) -> int:
        with self._classify_errors(os.fsdecode(row.path)):
            file = self._store.open_blob(self._sealed, row.blob)
        if os.fstat(file).st_size != row.size:
            os.close(file)
            raise PackDamaged(os.fsdecode(row.path))
        return file

    def check(self, *, reads_blobs: bool) -> None:
        """Raise OSError unless the record is intact, and its blobs have their sizes."""
        for row, data in self.read_rows(lambda row: stat.S_ISREG(row.mode)):
            end = row.size if reads_blobs else 0
            with closing(self.read_contents(row, data, 0, end)) as chunks:
                for _chunk in chunks:
                    pass

    def _read_next(self, length: int) -> bytes:
        data = self._read(self._position, length)
        self._position += length
        return data

    def _read(self, offset: int, length: int) -> bytes:
        """Read a part of the record. Most records take one system call."""
        begin = offset - self._buffer_offset
        if begin < 0 or begin + length > len(self._buffer):
            entry = self._sealed.entry
            left = max(0, entry.offset + entry.length - offset)
            with self._classify_errors():
                self._buffer = os.pread(self._file, min(left, length + _READ_AHEAD_BYTES), offset)
            self._buffer_offset = offset
            begin = 0
        return self._buffer[begin : begin + length]

    @contextmanager
    def _classify_errors(self, what: str = "its pack") -> Iterator[None]:
        try:
            yield
        except OSError as error:
            if self._sealed.pack.is_deleted:
                raise PackDeleted(error.errno, "its pack was deleted") from None
            if error.errno in DAMAGE_ERRNOS:
                raise PackDamaged(what) from None
            raise

"""The format of a snapshot file, on disk and in transit to another replica.

All numbers are little-endian. The header `magic, crc, format, index, term` is followed by chunks of
`length, crc, bytes`, and by the trailer `0, crc, number of chunks, total chunk bytes`. Each
checksum continues the previous one. That detects a chunk that is missing, changed, moved or from
another file, and the last checksum identifies the whole file.

In format 2, the first chunk is the configuration of the writer, which has followed every seal that
the snapshot replaces. Format 1, which backups have, lacks that chunk.
"""

import struct
import zlib
from collections.abc import Iterator
from typing import Final

from msgspec import Struct

from trimast.replication.membership import BLANK, Configuration
from trimast.replication.storage import configuration_codec
from trimast.replication.storage.files import AppendOnlyFile, ChunkReader

_HEADER: Final = struct.Struct("<4sIIQQ")
_MAGIC: Final = b"TmS1"
_PLAIN_FORMAT: Final = 1
_FORMAT: Final = 2
_CHECKED_FROM: Final = 8
_CHUNK: Final = struct.Struct("<II")
_END: Final = struct.Struct("<QQ")
_READ_BYTES: Final = 1024 * 1024
_SYNC_EVERY_BYTES: Final = 8 * 1024 * 1024
CHUNK_BYTES_MAX: Final = 512 * 1024 * 1024


class SnapshotDamaged(Exception):
    """The snapshot file is corrupt. No part of it may be used.

    Attributes:
        defect: What is wrong, without the name of the file.
    """

    def __init__(self, message: str, *, defect: str | None = None) -> None:
        super().__init__(message)
        self.defect = defect or message


class SnapshotInfo(Struct, frozen=True):
    """One intact snapshot file.

    Attributes:
        index, term: The position of the last entry that the snapshot includes.
        size_bytes, checksum: The size and checksum of the file.
    """

    index: int
    term: int
    size_bytes: int
    checksum: int


class SnapshotWriter:
    def __init__(
        self,
        file: AppendOnlyFile,
        index: int,
        term: int,
        configuration: Configuration | None = None,
    ) -> None:
        file_format = _PLAIN_FORMAT if configuration is None else _FORMAT
        checked = _HEADER.pack(_MAGIC, 0, file_format, index, term)[_CHECKED_FROM:]
        self._file = file
        self._index = index
        self._term = term
        self._crc = zlib.crc32(checked)
        self._chunks = 0
        self._chunk_bytes = 0
        self._waiting: list[bytes] = [_MAGIC + self._crc.to_bytes(4, "little") + checked]
        self._waiting_bytes = self._size_bytes = _HEADER.size
        self._synced_bytes = 0
        if configuration is not None:
            self.append(configuration_codec.encode(configuration))

    def append(self, chunk: bytes) -> None:
        assert 0 < len(chunk) <= CHUNK_BYTES_MAX, f"a chunk of {len(chunk)} bytes"
        self._crc = zlib.crc32(chunk, self._crc)
        self._chunks += 1
        self._chunk_bytes += len(chunk)
        self._put(_CHUNK.pack(len(chunk), self._crc) + chunk)
        if self._waiting_bytes >= _READ_BYTES:
            self._write()
        if self._size_bytes - self._synced_bytes >= _SYNC_EVERY_BYTES:
            # If more dirty pages accumulated, writing them back would delay syncs of the log.
            self._file.sync()
            self._synced_bytes = self._size_bytes

    def finish(self) -> SnapshotInfo:
        """Write the trailer and sync the file."""
        end = _END.pack(self._chunks, self._chunk_bytes)
        self._crc = zlib.crc32(end, self._crc)
        self._put(_CHUNK.pack(0, self._crc) + end)
        self._write()
        self._file.sync()
        return SnapshotInfo(self._index, self._term, self._size_bytes, self._crc)

    def _put(self, data: bytes) -> None:
        self._waiting.append(data)
        self._waiting_bytes += len(data)
        self._size_bytes += len(data)

    def _write(self) -> None:
        self._file.append(b"".join(self._waiting))
        self._waiting.clear()
        self._waiting_bytes = 0


class SnapshotReader:
    """Reads a snapshot file and verifies each chunk.

    Attributes:
        info: None until the whole file has been read and verified.
        configuration: `BLANK` until it has been read, and in format 1.
    """

    def __init__(self, directory: ChunkReader, name: str) -> None:
        self._directory = directory
        self._name = name
        self._position = 0
        self._buffer = b""
        self._at = 0
        self.info: SnapshotInfo | None = None
        self.configuration = BLANK

    def chunks(self) -> Iterator[bytes]:
        """Yield the chunks. `SnapshotDamaged` may come late, so read all before using any."""
        magic, crc, file_format, index, term = _HEADER.unpack(header := self._take(_HEADER.size))
        if magic != _MAGIC or zlib.crc32(header[_CHECKED_FROM:]) != crc:
            raise self._damaged("its header is invalid")
        if file_format not in (_PLAIN_FORMAT, _FORMAT):
            raise self._damaged(f"it has format {file_format}, not {_PLAIN_FORMAT} or {_FORMAT}")
        chunks = chunk_bytes = 0
        while True:
            length, expected = _CHUNK.unpack(self._take(_CHUNK.size))
            if length > CHUNK_BYTES_MAX:
                raise self._damaged(f"a chunk of {length} bytes")
            body = self._take(length or _END.size)
            crc = zlib.crc32(body, crc)
            if not self._is_intact(crc, expected):
                raise self._damaged(f"wrong checksum before byte {self._position}")
            if not length:
                break
            chunks += 1
            chunk_bytes += length
            if chunks == 1 and file_format == _FORMAT:
                self._read_configuration(body)
            else:
                yield body
        if _END.unpack(body) != (chunks, chunk_bytes) or self._has_more():
            raise self._damaged("its trailer does not match its contents")
        self.info = SnapshotInfo(index, term, self._position, crc)

    def _read_configuration(self, chunk: bytes) -> None:
        try:
            self.configuration = configuration_codec.decode(chunk)
        except configuration_codec.ConfigurationUnreadable as error:
            raise self._damaged(f"its first chunk is {error}") from error

    def _is_intact(self, checksum: int, expected: int) -> bool:
        return checksum == expected

    def _take(self, size_bytes: int) -> bytes:
        while len(self._buffer) - self._at < size_bytes:
            more = self._directory.read_part(
                self._name, self._position + len(self._buffer) - self._at, _READ_BYTES
            )
            if not more:
                raise self._damaged("it is truncated")
            self._buffer = self._buffer[self._at :] + more
            self._at = 0
        taken = self._buffer[self._at : self._at + size_bytes]
        self._at += size_bytes
        self._position += size_bytes
        return taken

    def _has_more(self) -> bool:
        return self._at < len(self._buffer) or bool(
            self._directory.read_part(self._name, self._position, 1)
        )

    def _damaged(self, reason: str) -> SnapshotDamaged:
        return SnapshotDamaged(f"snapshot {self._name} is damaged: {reason}", defect=reason)

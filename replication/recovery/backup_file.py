"""Writes, reads and checks backups: a header, followed by a snapshot file.

Little endian: `magic, crc, format, length`, then `length` bytes of JSON; the checksum covers all of
that except the magic and itself. Then a snapshot in the format of
`replication/storage/snapshot_file.py`, and nothing after it. So a backup is written from start to
end, and a checksum covers every bit of it.
"""

import hashlib
import os
import struct
import time
import zlib
from collections.abc import Callable, Generator, Iterator, Mapping
from contextlib import closing
from pathlib import Path
from typing import Any, Final

from msgspec import Struct, convert, json, structs

from trimast.replication.config import ID_PATTERN
from trimast.replication.membership import Configuration
from trimast.replication.storage.configuration_codec import (
    ConfigurationUnreadable,
    as_fields,
    from_fields,
)
from trimast.replication.storage.files import OsDirectory
from trimast.replication.storage.snapshot_file import (
    SnapshotDamaged,
    SnapshotInfo,
    SnapshotReader,
    SnapshotWriter,
)

_PREFIX: Final = struct.Struct("<4sIII")
_MAGIC: Final = b"TMBK"
_MAGIC_BEFORE_FORMAT_1: Final = b"TmB1"
_FORMAT: Final = 1
_CHECKED_FROM: Final = 8
_HEADER_BYTES_MAX: Final = 1024 * 1024
_READ_BYTES: Final = 1024 * 1024
_SYNC_EVERY_BYTES: Final = 16 * 1024 * 1024
_PAUSE_S: Final = 0.0001
"""The pause after each chunk, which lets the event loop take the GIL."""


class BackupRefused(Exception):
    """The file cannot be used as a backup. The message names the file and the reason."""


class BackupHeader(Struct, frozen=True):
    """The metadata at the start of a backup.

    Attributes:
        configuration: The newest configuration when the backup was made.
        index, term: The position of the last entry that the backup includes.
        made_at_ms: The wall-clock time of the backup.
        made_by: The id of the replica whose state was saved.
        contents: An opaque summary from the application.
    """

    cluster_id: str
    configuration: Configuration
    index: int
    term: int
    made_at_ms: int
    made_by: str
    contents: Mapping[str, Any]


class BackupInfo(Struct, frozen=True):
    """One verified backup.

    Attributes:
        sha256: The hexadecimal digest of the whole file.
    """

    header: BackupHeader
    snapshot: SnapshotInfo
    size_bytes: int
    sha256: str


def backup_parts(header: BackupHeader, chunks: Iterator[bytes]) -> Iterator[bytes]:
    """Yield a backup's bytes, about 1 MiB at a time. Run it in a thread, since it sleeps."""
    yield _encode(header)
    buffer = _Buffer()
    writer = SnapshotWriter(buffer, header.index, header.term)
    for chunk in chunks:
        writer.append(chunk)
        time.sleep(_PAUSE_S)
        if buffer.data:
            yield buffer.take()
    writer.finish()
    yield buffer.take()


def read_parts(path: Path) -> Generator[bytes]:
    """Yield the bytes of a file. Raises OSError."""
    with path.open("rb") as file:
        while part := file.read(_READ_BYTES):
            yield part


class _SequentialReader:
    """Reads a backup from start to end, and computes its size and digest."""

    def __init__(self, parts: Iterator[bytes]) -> None:
        self.digest: Final = hashlib.sha256()
        self.size_bytes = 0
        self._parts = parts
        self._buffer = b""

    def read(self, size_bytes: int) -> bytes:
        while len(self._buffer) < size_bytes and (part := next(self._parts, b"")):
            self.digest.update(part)
            self.size_bytes += len(part)
            self._buffer += part
        data = self._buffer[:size_bytes]
        self._buffer = self._buffer[size_bytes:]
        return data

    def read_part(self, name: str, start: int, size_bytes: int) -> bytes:
        """Implement `ChunkReader` for a `SnapshotReader`, which never seeks."""
        return self.read(size_bytes)


class BackupFile:
    """A backup on this machine. Every method raises `BackupRefused` if it is damaged.

    Args:
        name: The name of the file in error messages, if it is a copy.
        read: Yields the plaintext of the file. It is called once for each pass.
    """

    def __init__(
        self,
        path: Path,
        name: str = "",
        read: Callable[[Path], Generator[bytes]] = read_parts,
    ) -> None:
        self._path = path
        self._name = name or str(path)
        self._read = read

    def check(self) -> BackupInfo:
        """Read and check the whole file."""
        try:
            with closing(self._read(self._path)) as parts:
                file = _SequentialReader(parts)
                header = self._read_header(file)
                reader = SnapshotReader(file, self._path.name)
                for _ in reader.chunks():
                    pass
        except OSError as error:
            raise BackupRefused(f"{self._name} cannot be read: {error.strerror}") from error
        except SnapshotDamaged as error:
            raise self._damaged(error.defect) from error
        assert reader.info is not None
        if (reader.info.index, reader.info.term) != (header.index, header.term):
            raise self._damaged("its header belongs to another snapshot")
        return BackupInfo(header, reader.info, file.size_bytes, file.digest.hexdigest())

    def chunks(self) -> Iterator[bytes]:
        """Yield the chunks of the state. Call `check` first."""
        with closing(self._read(self._path)) as parts:
            file = _SequentialReader(parts)
            self._read_header(file)
            yield from SnapshotReader(file, self._path.name).chunks()

    def _read_header(self, file: _SequentialReader) -> BackupHeader:
        prefix = file.read(_PREFIX.size)
        if prefix[:4] == _MAGIC_BEFORE_FORMAT_1:
            raise BackupRefused(
                f"{self._name} was written by a development build from before format 1, and "
                "cannot be converted. Restore it with that build"
            )
        if prefix[:4] != _MAGIC:
            raise BackupRefused(
                f"{self._name} is not a backup: it does not start with a backup header"
            )
        if len(prefix) < _PREFIX.size:
            raise self._damaged("it is truncated")
        _, crc, file_format, length = _PREFIX.unpack(prefix)
        if length > _HEADER_BYTES_MAX:
            raise self._damaged(f"a header of {length} bytes")
        body = file.read(length)
        if len(body) < length:
            raise self._damaged("it is truncated")
        if zlib.crc32(prefix[_CHECKED_FROM:] + body) != crc:
            raise self._damaged("its header has a wrong checksum")
        if file_format != _FORMAT:
            raise BackupRefused(
                f"{self._name} has format {file_format}, not {_FORMAT}: a newer release wrote it"
            )
        return self._header(body)

    def _header(self, body: bytes) -> BackupHeader:
        try:
            fields = json.decode(body, type=dict[str, Any])
            configuration = from_fields(fields["configuration"])
            header = convert(fields | {"configuration": configuration}, BackupHeader)
        except (ValueError, LookupError, TypeError, ConfigurationUnreadable) as error:
            raise self._damaged(f"its header is invalid: {error!r}") from error
        if not ID_PATTERN.fullmatch(header.cluster_id):
            raise self._damaged(f"its header names the cluster {header.cluster_id!r}")
        return header

    def _damaged(self, reason: str) -> BackupRefused:
        return BackupRefused(f"{self._name} is damaged: {reason}; no part of it may be used")


def write_backup(
    path: Path, parts: Iterator[bytes], *, overwrite: bool, on_progress: Callable[[int], None]
) -> None:
    """Write the file atomically. Durable on return.

    Args:
        on_progress: Called after each part with the number of bytes so far.

    Raises:
        BackupRefused: The file exists already.
        OSError: The file cannot be written; a partial file is removed.
    """
    if path.exists() and not overwrite:
        raise BackupRefused(f"{path} already exists; name another file, or use --force")
    draft = path.with_name(path.name + ".partial")
    size_bytes = 0
    synced_bytes = 0
    try:
        with draft.open("wb") as file:
            os.fchmod(file.fileno(), 0o600)
            for part in parts:
                file.write(part)
                size_bytes += len(part)
                on_progress(size_bytes)
                if size_bytes - synced_bytes >= _SYNC_EVERY_BYTES:
                    # Writing back a large file at once would delay the syncs of the log.
                    os.fsync(file.fileno())
                    synced_bytes = size_bytes
            file.flush()
            os.fsync(file.fileno())
        draft.rename(path)
    except BaseException:
        draft.unlink(missing_ok=True)
        raise
    OsDirectory(path.parent).sync()


class _Buffer:
    """An in-memory `AppendOnlyFile` whose bytes are consumed as they are written."""

    def __init__(self) -> None:
        self.data: list[bytes] = []

    def append(self, data: bytes) -> None:
        self.data.append(data)

    def sync(self) -> None:
        """Do nothing, since `write_backup` syncs."""

    def finish(self) -> None:
        """Do nothing, since `write_backup` syncs."""

    def close(self) -> None:
        """Do nothing, since the file is in memory."""

    def take(self) -> bytes:
        taken = b"".join(self.data)
        self.data = []
        return taken


def _encode(header: BackupHeader) -> bytes:
    fields = structs.asdict(header) | {"configuration": as_fields(header.configuration)}
    body = json.encode(fields, order="deterministic")
    checked = _PREFIX.pack(_MAGIC, 0, _FORMAT, len(body))[_CHECKED_FROM:] + body
    return _MAGIC + zlib.crc32(checked).to_bytes(4, "little") + checked

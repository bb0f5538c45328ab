"""The on-disk format of the write-ahead log, and how a torn write differs from corruption.

A record is `magic, crc, payload length, kind, index, term, synced position, payload`, in
little-endian order. A position is a byte offset in the whole log, across all segment files. The
checksum includes the record's own position, so a copy elsewhere is never mistaken for a record.

Every record also holds the position up to which the log was synced when the record was written. So
a reader can distinguish two kinds of damage:

* No intact record shows that the damaged position was synced. A crash interrupted a write, nothing
  there was acknowledged, and the tail is truncated.
* A later record shows that the position was synced. The disk has lost data, and the log is refused.

The newest file may end with preallocated zeros.
"""

import struct
import zlib
from collections.abc import Iterator
from enum import IntEnum
from typing import Final

from msgspec import Struct

_HEADER: Final = struct.Struct("<4sIIBQQQ")
_CHECKED_FROM: Final = 8
_MAGIC: Final = b"\xd7TmR"
_POSITION: Final = struct.Struct("<Q")
_PREDECESSOR: Final = struct.Struct("<QQ")
HEADER_BYTES: Final = _HEADER.size
PAYLOAD_BYTES_MAX: Final = 64 * 1024 * 1024


class RecordKind(IntEnum):
    SEGMENT = 1
    """The first record of each file.

    `index` is the format version, and the payload names the entry before the file's first entry. If
    the earlier files do not end with that entry, the log continues from a snapshot.
    """
    ENTRY = 2
    TRUNCATE = 3
    """Drops the entry at `index` and all later ones. `term` is the term of the preceding entry."""
    SYNCED = 4
    """Carries only the synced position, and the commit index in `index`."""
    VOID = 5
    """Like TRUNCATE, but also drops committed entries, because they followed a seal."""


def encode_predecessor(index: int, term: int) -> bytes:
    """Return the payload of a SEGMENT record: the position of the entry before the segment."""
    return _PREDECESSOR.pack(index, term)


def decode_predecessor(payload: bytes) -> tuple[int, int]:
    index, term = _PREDECESSOR.unpack(payload)
    return index, term


class Record(Struct, frozen=True):
    """One record. `kind` is a `RecordKind`, or a number that only a newer release knows."""

    kind: int
    index: int
    term: int
    payload: bytes


def encode(
    kind: RecordKind, *, position: int, synced_position: int, index: int, term: int, payload: bytes
) -> bytes:
    header = _HEADER.pack(_MAGIC, 0, len(payload), int(kind), index, term, synced_position)
    crc = _checksum(header[_CHECKED_FROM:], payload, position)
    return b"".join((_MAGIC, crc.to_bytes(4, "little"), header[_CHECKED_FROM:], payload))


def decode(data: bytes, start: int, position: int) -> tuple[Record, int, int] | None:
    """Return the record at `start`, its end offset and its synced position; None if damaged."""
    if start + HEADER_BYTES > len(data):
        return None
    magic, crc, payload_bytes, kind, index, term, synced = _HEADER.unpack_from(data, start)
    if magic != _MAGIC or payload_bytes > PAYLOAD_BYTES_MAX:
        return None
    body = start + HEADER_BYTES
    end = body + payload_bytes
    if end > len(data):
        return None
    payload = data[body:end]
    if _checksum(data[start + _CHECKED_FROM : body], payload, position) != crc:
        return None
    return Record(kind, index, term, payload), end, synced


def is_blank(data: bytes, start: int) -> bool:
    """Return whether the data from `start` on is empty or all zeros."""
    return data.count(0, start) == len(data) - start


def synced_positions_after(data: bytes, start: int, position: int) -> Iterator[int]:
    """Yield the synced position of each intact record after a damaged range.

    Args:
        data: A segment.
        start: The offset at which the damage starts.
        position: The log position of the segment's first byte.
    """
    at = data.find(_MAGIC, start)
    while at != -1:
        found = decode(data, at, position + at)
        if found is None:
            at = data.find(_MAGIC, at + 1)
            continue
        _, end, synced = found
        yield synced
        at = data.find(_MAGIC, end)


def _checksum(header: bytes, payload: bytes, position: int) -> int:
    return zlib.crc32(payload, zlib.crc32(header, zlib.crc32(_POSITION.pack(position))))


class WalDamaged(Exception):
    """The disk has lost or changed records that were synced."""


def check_torn_write(data: bytes, end: int, start: int, *, was_synced: bool) -> None:
    """Check that the damaged end of a segment is only a torn write.

    Args:
        data: The whole segment.
        end: The offset at which its intact part ends.
        start: The log position of its first byte.
        was_synced: Whether another segment follows, which means that this one was synced.

    Raises:
        WalDamaged: The data after the intact part was synced. It may have been acknowledged, so
            this replica must not vote without it.
    """
    damaged_position = start + end
    synced = max(synced_positions_after(data, end, start), default=0)
    if was_synced or synced > damaged_position:
        raise WalDamaged(
            f"the log is damaged at position {damaged_position}, which had been synced: the disk "
            "has lost entries"
        )

"""The bytes of a pack, which holds finished attempts of one job. All calls block.

    pack   = record ... table trailer
    record = frame ...                      the results of one attempt
    frame  = prefix head data               the head has rows, and the data their small contents

A record refers to nothing else in its pack, so it moves to another pack unchanged. A large file is
a *blob* beside the pack, and its row has a checksum for each block. A CRC-32 covers every other
byte, so damage costs only the attempt in which it lies, unless it is in the table.
"""

import errno
import os
import stat
import struct
from collections.abc import Callable, Iterator
from enum import StrEnum
from typing import Final, NamedTuple
from zlib import crc32

from msgspec import DecodeError, Struct, msgpack

INLINE_BYTES_MAX: Final = 64 * 1024
BLOCK_BYTES: Final = 1024 * 1024
FRAME_BYTES: Final = 256 * 1024
"""A frame ends with the row that makes it this large."""
PART_BYTES_MAX: Final = 256 * 1024 * 1024
"""The limit of a head or a table. It allows for a file of 16 TiB."""
INNER_NAME: Final = "pack"
"""The name of a pack in the directory that also has its blobs."""

PREFIX: Final = struct.Struct("<IIII")
"""The checksum of the rest of the prefix and the head, both lengths, and that of the data."""
BLOCK: Final = struct.Struct("<QII")
"""The offset, the length and the checksum of a piece of a blob. What no block covers is a hole."""
ENTRY: Final = struct.Struct("<IIQQQQI")
_TRAILER: Final = struct.Struct("<II8s")
_MAGIC: Final = b"TMPACK01"
_ZEROS: Final = bytes(BLOCK_BYTES)


class PackDamaged(OSError):
    """A pack differs from what was written."""

    def __init__(self, what: str = "its pack") -> None:
        super().__init__(errno.EIO, f"{what:.200} is damaged")


class PackKind(StrEnum):
    """What the attempts of a pack have in common. It decides when the pack may be deleted."""

    RESULTS = "results"
    FAILED = "failed"
    STORED = "stored"
    """A result store has the files too."""


class Row(Struct, array_like=True, omit_defaults=True, gc=False):
    """A file, a link or a directory. Paths are bytes, because they need not be UTF-8.

    Attributes:
        mode: The type and the permissions, as in `st_mode`.
        blob: The number of its blob within the attempt, or 0 if the contents are in the frame.
            Hard links share a blob.
        blocks: A `BLOCK` for each piece of the blob, in order.
        dropped, carried: See `FileHeader`.
    """

    path: bytes
    mode: int
    mtime_s: float
    size: int = 0
    link: bytes = b""
    blob: int = 0
    blocks: bytes = b""
    dropped: int = 0
    carried: int = 0

    @property
    def inline_bytes(self) -> int:
        return 0 if self.blob else self.size


class Summary(Struct, array_like=True, omit_defaults=True, gc=False):
    """What explains the files that a record lacks.

    Attributes:
        uid, gid: The owner of the sandbox.
        has_scratch: Whether the attempt has also written files that are no results.
        outputs, has_environment: As in `Contents`.
        inputs: The paths of some unchanged copies of input.
    """

    uid: int
    gid: int
    has_scratch: bool = False
    outputs: tuple[str, ...] = ()
    has_environment: bool = False
    inputs: tuple[bytes, ...] = ()


class Head(Struct, array_like=True, gc=False):
    """The rows of a frame. Only the last frame of a record has the summary."""

    rows: list[Row]
    summary: Summary | None = None


class Entry(NamedTuple):
    """The place of a record in its pack, and the space that its blobs take."""

    number: int
    attempt: int
    fence: int
    offset: int = 0
    length: int = 0
    blob_bytes: int = 0
    blob_count: int = 0

    def name_blob(self, blob: int) -> str:
        return f"{self.number}.{self.attempt}.{self.fence}.{blob}"


class Table(Struct, array_like=True, gc=False):
    """The contents of a pack.

    Attributes:
        is_copy: Whether its records have come from another agent.
        entries: An `ENTRY` for each record.
    """

    owner: str
    kind: PackKind
    is_copy: bool
    entries: bytes

    def list_entries(self) -> Iterator[Entry]:
        return map(Entry._make, ENTRY.iter_unpack(self.entries))


class Frame(NamedTuple):
    """A frame whose head is verified. Its data follows `encoded`."""

    head: Head
    encoded: bytes
    data_bytes: int
    data_checksum: int

    def check_data(self, data: bytes) -> bytes:
        """Return the data of this frame. Raises PackDamaged."""
        if len(data) != self.data_bytes or crc32(data) != self.data_checksum:
            raise PackDamaged
        return data


_decode_head: Final = msgpack.Decoder(Head).decode
_decode_table: Final = msgpack.Decoder(Table).decode


def encode_frame(head: Head, data: bytes) -> bytes:
    encoded = msgpack.encode(head)
    covered = PREFIX.pack(0, len(encoded), len(data), crc32(data))[4:] + encoded
    return crc32(covered).to_bytes(4, "little") + covered + data


def read_frame(read: Callable[[int], bytes]) -> Frame:
    """Read a frame up to its data. Raises PackDamaged.

    Args:
        read: Returns so many further bytes, or fewer at the end.
    """
    prefix = read(PREFIX.size)
    if len(prefix) < PREFIX.size:
        raise PackDamaged
    checksum, head_bytes, data_bytes, data_checksum = PREFIX.unpack(prefix)
    if head_bytes > PART_BYTES_MAX or data_bytes > FRAME_BYTES + INLINE_BYTES_MAX:
        raise PackDamaged
    encoded = read(head_bytes)
    if crc32(encoded, crc32(prefix[4:])) != checksum:
        raise PackDamaged
    try:
        head = _decode_head(encoded)
    except DecodeError:
        raise PackDamaged from None
    return Frame(head, prefix + encoded, data_bytes, data_checksum)


def encode_table(table: Table) -> bytes:
    """Return the end of a pack."""
    encoded = msgpack.encode(table)
    return encoded + _TRAILER.pack(len(encoded), crc32(encoded), _MAGIC)


def read_table(file: int) -> Table:
    """Return the table of an open pack. Raises OSError, which may be PackDamaged."""
    end = os.fstat(file).st_size - _TRAILER.size
    if end < 0:
        raise PackDamaged
    length, checksum, magic = _TRAILER.unpack(os.pread(file, _TRAILER.size, end))
    if magic != _MAGIC or not 0 < length <= min(end, PART_BYTES_MAX):
        raise PackDamaged
    encoded = os.pread(file, length, end - length)
    if crc32(encoded) != checksum:
        raise PackDamaged
    return _decode_table(encoded)


def list_extents(file: int, size_bytes: int) -> Iterator[tuple[int, int]]:
    """Yield the offset and the length of each block of a file, without its holes."""
    offset = 0
    while offset < size_bytes:
        try:
            offset = os.lseek(file, offset, os.SEEK_DATA)
        except OSError as error:
            if error.errno == errno.ENXIO:  # The rest is a hole.
                return
            raise
        end = min(size_bytes, os.lseek(file, offset, os.SEEK_HOLE))
        for begin in range(offset, end, BLOCK_BYTES):
            yield begin, min(BLOCK_BYTES, end - begin)
        offset = max(offset, end)


def list_blocks(row: Row) -> Iterator[tuple[int, int, int]]:
    """Yield the fields of each `BLOCK` of a row. Raises PackDamaged."""
    if len(row.blocks) % BLOCK.size or not stat.S_ISREG(row.mode):
        raise PackDamaged
    position = 0
    for offset, length, checksum in BLOCK.iter_unpack(row.blocks):
        if offset < position or length > BLOCK_BYTES or offset + length > row.size:
            raise PackDamaged
        position = offset + length
        yield offset, length, checksum


def read_blob(file: int, row: Row, begin: int, end: int) -> Iterator[bytes]:
    """Yield a range of a blob, and no byte that is not verified. Raises OSError."""
    for offset, length, checksum in list_blocks(row):
        if offset >= end or begin >= end:
            break
        if offset + length <= begin:
            continue
        yield from yield_zeros(offset - begin)
        block = os.pread(file, length, offset)
        if len(block) != length or crc32(block) != checksum:
            raise PackDamaged(os.fsdecode(row.path))
        yield block[max(0, begin - offset) : end - offset]
        begin = offset + length
    yield from yield_zeros(end - begin)


def yield_zeros(count: int) -> Iterator[bytes]:
    for left in range(count, 0, -BLOCK_BYTES):
        yield _ZEROS[:left]


def choose_kind(*, is_stored: bool, has_failed: bool) -> PackKind:
    """Return the kind of pack for a finished attempt."""
    if is_stored:
        return PackKind.STORED
    if has_failed:
        return PackKind.FAILED
    return PackKind.RESULTS

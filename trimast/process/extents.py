"""Reads where the data of a file is, as in Documentation/filesystems/fiemap.rst of Linux."""

import fcntl
import struct
from collections.abc import Iterator
from typing import Final, NamedTuple

_FS_IOC_FIEMAP: Final = 0xC020660B
_HEADER: Final = struct.Struct("=QQIII4x")
_EXTENT: Final = struct.Struct("=QQQ16xI12x")
_BATCH_MAX: Final = 16
"""With a buffer of more than 1 KiB, `fcntl.ioctl` of Python 3.11 keeps the GIL."""
_OFFSET_MAX: Final = 2**63 - 1
_LAST: Final = 0x1
_UNKNOWN: Final = 0x2
_INLINE: Final = 0x200
_SHARED: Final = 0x2000


class Extent(NamedTuple):
    """Consecutive blocks of a file. All numbers are bytes.

    Attributes:
        offset: The position in the file.
        address: The position on the disk, or None if the data has no blocks of its own yet.
        is_shared: Whether a clone (reflink) or a snapshot has the same blocks.
    """

    offset: int
    length: int
    address: int | None = None
    is_shared: bool = False


def read_extents(file: int) -> Iterator[Extent]:
    """Yield the extents of an open regular file in order. This blocks, and raises OSError."""
    buffer = bytearray(_HEADER.size + _BATCH_MAX * _EXTENT.size)
    start = 0
    while start < _OFFSET_MAX:
        _HEADER.pack_into(buffer, 0, start, _OFFSET_MAX - start, 0, 0, _BATCH_MAX)
        fcntl.ioctl(file, _FS_IOC_FIEMAP, buffer)
        _start, _length, _flags, count, _capacity = _HEADER.unpack_from(buffer)
        if not count:
            return
        records = buffer[_HEADER.size : _HEADER.size + count * _EXTENT.size]
        for offset, address, length, flags in _EXTENT.iter_unpack(records):
            if flags & (_UNKNOWN | _INLINE):
                yield Extent(offset, length)
            else:
                yield Extent(offset, length, address, bool(flags & _SHARED))
            if flags & _LAST:
                return
            start = offset + length

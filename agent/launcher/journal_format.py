"""The journal file format: checksummed frames in preallocated space.

A frame is a line `TF1 <bytes> <crc of the payload> <crc of this line so far>`, then the payload.
`TF1` names the version of the format, including that of the records in the payload.

After a power failure, the last frame may be incomplete: cut short, or with sectors of zeros that
never reached the disk. A frame contains no zero bytes, so that can be told from damage. An
incomplete last frame is dropped, because nothing has depended on it; damage is reported.
"""

import ctypes
import os
import re
import zlib
from typing import Final

MAGIC: Final = b"TF1 "
HEADER_BYTES: Final = len(b"TF1 00000000 00000000 00000000\n")
SECTOR_BYTES: Final = 512
_HEADER: Final = re.compile(rb"TF1 ([0-9a-f]{8}) [0-9a-f]{8} ([0-9a-f]{8})\n")
_HEADER_OF_ANY_VERSION: Final = re.compile(
    rb"(([0-9A-Z]{3}) [0-9a-f]{8} [0-9a-f]{8} )([0-9a-f]{8})\n"
)


class JournalVersionError(Exception):
    """The journal is intact, but has a format that this version cannot read."""


class JournalDamagedError(Exception):
    """A frame that was completely on disk has changed since."""

    def __init__(self, offset: int) -> None:
        super().__init__(f"the checkpoint journal is damaged in the frame at byte {offset}")
        self.offset = offset


def frame(payload: bytes) -> bytes:
    assert payload
    assert b"\0" not in payload
    start = b"TF1 %08x %08x " % (len(payload), zlib.crc32(payload))
    return b"%b%08x\n%b" % (start, zlib.crc32(start), payload)


def check_version(data: bytes) -> None:
    """Raise JournalVersionError if the data starts with a valid header of another format."""
    header = _HEADER_OF_ANY_VERSION.match(data)
    if header and header[3] == b"%08x" % zlib.crc32(header[1]) and not data.startswith(MAGIC):
        raise JournalVersionError(
            f"the journal has format {header[2].decode()}, but this version of Trimast reads only"
            f" {MAGIC.decode().strip()}"
        )


def read_frames(data: bytes) -> tuple[list[bytes], int]:
    """Return the payloads and the offset after the last complete frame.

    Anything after that offset is a torn write.

    Raises:
        JournalDamagedError: A frame is corrupt.
        JournalVersionError: The journal has another format.
    """
    check_version(data)
    payloads: list[bytes] = []
    offset = 0
    while offset < len(data):
        payload = _payload_at(data, offset)
        if payload is None:
            if not _is_torn(data, offset):
                raise JournalDamagedError(offset)
            break
        payloads.append(payload)
        offset += HEADER_BYTES + len(payload)
    return payloads, offset


def read_intact_frames(data: bytes) -> tuple[list[tuple[int, bytes]], int, list[int]]:
    """Read a journal whose frames are independent, skipping damaged frames.

    Returns:
        The offset and payload of each intact frame, the offset after the last one, and the offsets
            of the damaged frames.

    Raises:
        JournalVersionError: The journal has another format.
    """
    check_version(data)
    frames: list[tuple[int, bytes]] = []
    damaged: list[int] = []
    offset = good_bytes = 0
    while offset < len(data):
        payload = _payload_at(data, offset)
        if payload is not None:
            frames.append((offset, payload))
            offset = good_bytes = offset + HEADER_BYTES + len(payload)
            continue
        if _is_torn(data, offset):
            break
        damaged.append(offset)
        next_offset = _next_frame(data, offset)
        if next_offset is None:
            break
        offset = next_offset
    return frames, good_bytes, damaged


def _payload_at(data: bytes, offset: int) -> bytes | None:
    """Return the payload of the frame at `offset`, or None if the frame is invalid."""
    length = _payload_bytes(data, offset)
    if length is None:
        return None
    begin = offset + HEADER_BYTES
    payload = data[begin : begin + length]
    crc = data[offset + 13 : offset + 21]
    if len(payload) != length or crc != b"%08x" % zlib.crc32(payload):
        return None
    return payload


def _payload_bytes(data: bytes, offset: int) -> int | None:
    """Return the payload length from the frame's header, or None if the header is damaged."""
    header = _HEADER.match(data, offset)
    if header is None:
        return None
    length, crc = header.groups()
    start = data[offset : header.start(2)]
    if crc != b"%08x" % zlib.crc32(start):
        return None
    return int(length, 16)


def _is_torn(data: bytes, offset: int) -> bool:
    """Return whether the invalid frame at `offset` could be a torn final write."""
    length = _payload_bytes(data, offset)
    if length is None:
        # The header is truncated or lacks a sector. No intact frame can follow a torn write.
        is_short = len(data) - offset < HEADER_BYTES
        return is_short or (
            _has_missing_sector(data, offset, len(data)) and _next_frame(data, offset) is None
        )
    end = offset + HEADER_BYTES + length
    if end > len(data):
        return True
    return end == len(data) and _has_missing_sector(data, offset, end)


def _has_missing_sector(data: bytes, begin: int, end: int) -> bool:
    while begin < end:
        next_sector = min(end, (begin // SECTOR_BYTES + 1) * SECTOR_BYTES)
        if not any(data[begin:next_sector]):
            return True
        begin = next_sector
    return False


def _next_frame(data: bytes, offset: int) -> int | None:
    """Return the offset of the first intact frame after `offset`, or None."""
    position = data.find(MAGIC, offset + 1)
    while position != -1:
        if _payload_at(data, position) is not None:
            return position
        position = data.find(MAGIC, position + 1)
    return None


AHEAD_BYTES: Final = 1024 * 1024
"""Enough space to record about two thousand task exits."""
_KEEP_SIZE: Final = 1
_LIBC: Final = ctypes.CDLL(None, use_errno=True)


class Preallocator:
    """Disk space that is reserved for one open file.

    Some file systems, like NFS and ZFS, cannot reserve any.
    """

    def __init__(self, file: int, size_bytes: int) -> None:
        self._file = file
        self._end_bytes = 0
        self.extend(size_bytes)

    def extend(self, size_bytes: int) -> None:
        """Reserve more space if needed. Call this after each write, with the new file size."""
        if size_bytes + AHEAD_BYTES // 2 <= self._end_bytes:
            return
        if _fallocate(self._file, size_bytes, AHEAD_BYTES):
            self._end_bytes = size_bytes + AHEAD_BYTES


def free_bytes(path: str) -> int:
    """Return the room for a new file beside `path`, which is 0 if no inode is free."""
    disk = os.statvfs(os.path.dirname(path))
    if disk.f_files and not disk.f_favail:
        return 0
    return disk.f_bavail * disk.f_frsize


def _fallocate(file: int, offset: int, length: int) -> bool:
    """Allocate space without changing the file size, unlike `os.posix_fallocate`."""
    arguments = (file, _KEEP_SIZE, ctypes.c_int64(offset), ctypes.c_int64(length))
    return bool(_LIBC.fallocate(*arguments) == 0)

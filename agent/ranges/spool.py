"""Cuts and reads the spool of a range; see `runner.py`. The runner may have written anything."""

import math
import os
import stat
import struct
from collections.abc import Iterator
from pathlib import Path
from typing import Final, NamedTuple

from trimast.agent.packs.format import INLINE_BYTES_MAX, Row
from trimast.agent.ranges import runner
from trimast.agent.sandbox.contents import Sidecar
from trimast.output.protocol import STREAMS
from trimast.process.user_paths import open_task_file

_READ_BYTES_MAX: Final = runner.SPOOL_BYTES_MAX + 2 * runner.RESULT_BYTES_MAX
_PATH_BYTES_MAX: Final = 4096
_NAME_BYTES_MAX: Final = 255
_STREAM_PATHS: Final = frozenset(map(os.fsencode, STREAMS))


class BadSpool(ValueError):
    """A spool that no runner writes."""


class SpoolRecord(NamedTuple):
    """The fields of `runner.RECORD`, with the files instead of their length."""

    kind: int
    files: bytes
    at_us: int
    total_cpu_us: int
    busy_us: int
    cpu_us: int
    peak_kib: int


def cut_spool(sandbox: Path) -> bytes:
    """Append the cut, and return what precedes it. This blocks. Raises OSError, BadSpool."""
    file = open_task_file(f"{sandbox}{Sidecar.SPOOL}", os.O_RDWR | os.O_APPEND)
    try:
        os.write(file, bytes([runner.CUT]))
        size_bytes = os.lseek(file, 0, os.SEEK_CUR) - 1
        if size_bytes > _READ_BYTES_MAX:
            raise BadSpool("it is too large")
        data = os.pread(file, size_bytes, 0)
    finally:
        os.close(file)
    if len(data) != size_bytes:
        raise BadSpool("it has shrunk")
    return data


def parse_records(data: bytes, members: int) -> list[SpoolRecord]:
    """Return the complete records before the first cut, whose kinds alternate. Raises BadSpool."""
    records: list[SpoolRecord] = []
    position = 0
    while position + runner.RECORD.size <= len(data) and data[position] != runner.CUT:
        kind, files_bytes, *figures = runner.RECORD.unpack_from(data, position)
        begin = position + runner.RECORD.size
        position = begin + files_bytes + len(runner.END)
        if data[begin + files_bytes : position] != runner.END:
            break  # The runner was killed, or the disk was full.
        expected = runner.SUCCEEDED if len(records) % 2 else runner.STARTED
        if kind != expected or len(records) == 2 * members:
            raise BadSpool("its records are out of order")
        if files_bytes > runner.RESULT_BYTES_MAX:
            raise BadSpool("a record is too large")
        records.append(SpoolRecord(kind, data[begin : begin + files_bytes], *figures))
    return records


def parse_files(files: bytes) -> list[tuple[Row, bytes]]:
    """Return rows that a sandbox could have, with their contents. Raises BadSpool."""
    try:
        rows = list(_split_files(files))
    except struct.error:
        raise BadSpool("a file is incomplete") from None
    modes = {row.path: row.mode for row, _ in rows}
    if len(modes) != len(rows) or len(rows) > runner.NEW_FILES_MAX + len(STREAMS):
        raise BadSpool("it has too many files")
    if not all(stat.S_ISREG(modes.get(path, 0)) for path in _STREAM_PATHS):
        raise BadSpool("a stream is missing")
    for path in modes:
        parent = path
        while parent := parent.rpartition(b"/")[0]:
            if not stat.S_ISDIR(modes.get(parent, stat.S_IFDIR)):
                raise BadSpool("a file is below another one")
    return rows


def _split_files(files: bytes) -> Iterator[tuple[Row, bytes]]:
    position = 0
    while position < len(files):
        path_bytes, mode, mtime_s, size_bytes = runner.FILE.unpack_from(files, position)
        begin = position + runner.FILE.size + path_bytes
        path = files[begin - path_bytes : begin]
        position = begin + size_bytes
        data = files[begin:position]
        is_complete = position <= len(files) and size_bytes <= INLINE_BYTES_MAX
        if not (is_complete and _is_plain_path(path) and math.isfinite(mtime_s) and mode < 1 << 16):
            raise BadSpool("a file is malformed")
        if stat.S_ISREG(mode):
            yield Row(path, mode, mtime_s, size_bytes), data
        elif stat.S_ISDIR(mode):
            yield Row(path, mode, mtime_s), b""
        elif stat.S_ISLNK(mode) and 0 < size_bytes < _PATH_BYTES_MAX and b"\0" not in data:
            yield Row(path, mode, mtime_s, link=data), b""
        else:
            raise BadSpool("a file has an unknown type")


def _is_plain_path(path: bytes) -> bool:
    if b"\0" in path or len(path) > _PATH_BYTES_MAX:
        return False
    names = path.split(b"/")
    return all(name not in (b"", b".", b"..") and len(name) <= _NAME_BYTES_MAX for name in names)

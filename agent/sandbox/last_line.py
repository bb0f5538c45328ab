"""Reads the last lines of a task's output."""

import os
import re
from base64 import b64encode
from collections.abc import Iterator, Sequence
from typing import Final
from urllib.parse import quote

from trimast.process.user_paths import open_task_file

_TAIL_BYTES: Final = 4096
_PART_BYTES_MIN: Final = 4
_ESCAPE_SEQUENCE: Final = re.compile(r"\x1b\[[0-?]*[ -/]*[@-~]")


def read_last_line(path: str) -> str:
    """Return the last line that is not blank, without colors and control characters, or ""."""
    lines = read_last_lines(path)
    if not lines:
        return ""
    return lines[-1].strip()


def read_last_lines(path: str, secrets: Sequence[bytes] = ()) -> list[str]:
    """Return the lines of the last 4 KiB that are not blank, without colors and control characters.

    Args:
        secrets: Values to replace with REDACTED.
    """
    hidden = {form for value in secrets for form in _forms_of(value) if form}
    size = _TAIL_BYTES + max(map(len, hidden), default=0)  # A secret may begin before the tail.
    try:
        file = open_task_file(path, os.O_RDONLY)
        try:
            info = os.fstat(file)
            if info.st_nlink != 1:
                return []  # The task may have linked a file that only the agent can read.
            tail = os.pread(file, size, max(0, info.st_size - size))
        finally:
            os.close(file)
    except OSError:
        return []
    if hidden:
        tail = _redact_tail(tail, hidden)
    lines = _ESCAPE_SEQUENCE.sub("", tail.decode("utf-8", "replace")).splitlines()
    return list(filter(None, map(_clean, lines)))


def _clean(line: str) -> str:
    if not line.isprintable():
        line = "".join(map(_printable_or_space, line))
    return line.rstrip()


def _printable_or_space(character: str) -> str:
    if character.isprintable():
        return character
    return " "


def _forms_of(value: bytes) -> Iterator[bytes]:
    """Yield the forms in which programs commonly print a value, or one of its lines."""
    bare = value.strip()
    yield from (bare, repr(bare)[2:-1].encode(), quote(bare, safe="").encode(), bare.hex().encode())
    yield from (b64encode(form).rstrip(b"=") for form in (value, bare))
    yield from (x for x in map(bytes.strip, bare.splitlines()) if len(x) >= _PART_BYTES_MIN)


def _redact_tail(data: bytes, hidden: set[bytes]) -> bytes:
    """Return the tail of the data, with REDACTED for each run of bytes that belong to secrets."""
    begin = max(0, len(data) - _TAIL_BYTES)
    is_secret = bytearray(len(data))
    for form in hidden:
        position = max(0, begin - len(form))
        while (found := data.find(form, position)) >= 0:
            position = found + len(form)
            is_secret[found:position] = b"\1" * len(form)
    runs = re.compile(b"\0+|\1+").finditer(is_secret, begin)
    pieces: list[bytes] = []
    for run in runs:
        if is_secret[run.start()]:
            pieces.append(b"REDACTED")
        else:
            pieces.append(data[run.start() : run.end()])
    return b"".join(pieces)

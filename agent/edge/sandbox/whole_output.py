"""Reads the stdout or stderr of a task as one stream, across its rotated files."""

import os
import stat
import threading
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from itertools import count
from typing import Final

from agent.edge.sandbox.log_rotation import NAMES, dropped_bytes
from agent.edge.sandbox.open_beneath import open_beneath

PORTION_BYTES: Final = 1024 * 1024


@dataclass(frozen=True, slots=True)
class _Part:
    """An open file with the output from `begin` to `end`, counted from the start of the task."""

    file: int
    begin: int
    end: int


class WholeOutput:
    """The retained output of one stream.

    Args:
        sandbox: The descriptor of the sandbox directory.
        name: "stdout" or "stderr".
        rotation: The lock of the log rotation.

    Attributes:
        kept_bytes: The total size of the current files.
        dropped_bytes: The output that rotation has deleted before or between these files.

    Raises:
        OSError: The file does not exist.
    """

    def __init__(self, sandbox: int, name: str, rotation: threading.Lock) -> None:
        self._sandbox = sandbox
        self._name = name
        self._rotation = rotation
        with ExitStack() as files:
            self._ranges = [(part.begin, part.end) for part in self._parts(files)]
        self.kept_bytes = sum(end - begin for begin, end in self._ranges)
        self.dropped_bytes = self._ranges[-1][1] - self.kept_bytes

    def contents(self) -> Iterator[bytes]:
        """Yield `kept_bytes` of output in chunks. Raises OSError if a part is deleted meanwhile."""
        for begin, end in self._ranges:
            while begin < end:
                data = self._read(begin, min(PORTION_BYTES, end - begin))
                begin += len(data)
                yield data

    def _read(self, begin: int, length: int) -> bytes:
        """Read a range, locating its part each time because a rotation moves it to another file."""
        with ExitStack() as files:
            for part in self._parts(files):
                is_there = part.begin <= begin < part.end
                if is_there and (data := os.pread(part.file, length, begin - part.begin)):
                    return data
        raise OSError(f"{self._name} became shorter while it was read")

    def _parts(self, files: ExitStack) -> list[_Part]:
        """Return the parts, oldest first. They stay open and unrotated until `files` is closed."""
        files.enter_context(self._rotation)
        opened = [self._open(self._name, files)]
        for number in count(1):
            try:
                opened.append(self._open(f"{self._name}.{number}", files))
            except OSError:
                break
        parts: list[_Part] = []
        for file in reversed(opened):
            # Some file systems cannot store what was dropped: there, one file follows the other.
            begin = max(dropped_bytes(file), parts[-1].end if parts else 0)
            parts.append(_Part(file, begin, begin + os.fstat(file).st_size))
        return parts

    def _open(self, name: str, files: ExitStack) -> int:
        file = open_beneath(self._sandbox, name, os.O_RDONLY)
        files.callback(os.close, file)
        if not stat.S_ISREG(os.fstat(file).st_mode):
            raise FileNotFoundError(2, "not a regular file")
        return file


def is_rotated(path: str) -> bool:
    """Return whether this is an older part of stdout or stderr, such as `stdout.1`."""
    name, _, number = path.partition(".")
    return name in NAMES and number.isdecimal()

"""Reads the last line of a task's output."""

import os
import re
from typing import Final

_TAIL_BYTES: Final = 4096
_ESCAPE_SEQUENCE: Final = re.compile(r"\x1b\[[0-?]*[ -/]*[@-~]")


def read_last_line(path: str) -> str:
    """Return the last line that is not blank, without colors and control characters, or ""."""
    try:
        file = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC)
        try:
            info = os.fstat(file)
            if info.st_nlink != 1:
                return ""  # The task may have linked a file that only the agent can read.
            tail = os.pread(file, _TAIL_BYTES, max(0, info.st_size - _TAIL_BYTES))
        finally:
            os.close(file)
    except OSError:
        return ""
    for line in reversed(_ESCAPE_SEQUENCE.sub("", tail.decode("utf-8", "replace")).splitlines()):
        if printable := "".join(each if each.isprintable() else " " for each in line).strip():
            return printable
    return ""

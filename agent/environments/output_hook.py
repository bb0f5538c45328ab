"""Makes an unbuffered Python write all of its output, or raise an error.

Jobs get PYTHONUNBUFFERED. Python then writes each string with one system call, and silently drops
the rest if a full disk or a signal ends that call early.

Run as a script, this module installs itself in that interpreter or virtual environment. Others get
it from `hook_loader.py`. It is imported at each start of a user's Python, so it must be quick, and
work with Python 3.6.
"""

import errno
import io
import os
import sys
import time

MODULE_NAME = "_trimast_output_hook"
RETRY_S = 0.005
RETRIES_MAX = 200
"""A write outlasts a shortage that is too brief for the agent to see. `logging` ignores errors."""


def install() -> None:
    """Copy this module into site-packages, and let each start call `activate`. Raises OSError."""
    import sysconfig  # This import is too slow for each start.

    directory = sysconfig.get_path("purelib")
    os.makedirs(directory, exist_ok=True)
    path = os.path.join(directory, MODULE_NAME)
    with open(__file__, "rb") as source, open(f"{path}.py", "wb") as copy:
        copy.write(source.read())
    with open(f"{path}.pth", "w", encoding="ascii") as startup_file:
        startup_file.write(f"import {MODULE_NAME}; {MODULE_NAME}.activate()\n")


def activate() -> None:
    """Complete the short writes of stdout and stderr, if they have no buffer that does it."""
    for stream in (sys.__stdout__, sys.__stderr__):
        file = getattr(stream, "buffer", None)
        if isinstance(file, io.FileIO):
            # The stream keeps its identity and its type, on which libraries rely.
            vars(file)["write"] = _Writer(file).write


class _Writer:
    def __init__(self, file: io.FileIO) -> None:
        self._write_once = io.FileIO.write.__get__(file)
        self._failure_count = 0
        """The failures since the last success, so that a lasting shortage delays only one write."""

    def write(self, data: bytes) -> int:
        size = memoryview(data).nbytes
        total = self._write_part(data, 0)
        if total < size:
            view = memoryview(bytes(data))
            while total < size:
                total += self._write_part(view[total:], total)
        return size

    def _write_part(self, data: "bytes | memoryview", offset: int) -> int:
        """Return the bytes written, or 0 after a pause for an ENOSPC or EAGAIN that may pass."""
        try:
            written: int | None = self._write_once(data)
            if written is None:  # A buffered stream raises the same error.
                raise BlockingIOError(errno.EAGAIN, os.strerror(errno.EAGAIN), offset)
        except OSError as error:
            self._failure_count += 1
            if error.errno not in (errno.ENOSPC, errno.EAGAIN) or self._failure_count > RETRIES_MAX:
                raise
            time.sleep(RETRY_S)
            return 0
        if written:
            self._failure_count = 0
        return written


if __name__ == "__main__":
    install()

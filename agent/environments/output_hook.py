"""Makes an unbuffered Python write all of its output, or raise an error, as a buffered one does.

Jobs get PYTHONUNBUFFERED. Python then writes each string with one system call, and silently drops
the rest if a full disk or a signal ends that call early.

Run as a script, this module installs itself in that interpreter or virtual environment. It is then
imported at each start of a user's Python, so it must be quick, and work with old versions.
"""

import errno
import io
import os
import sys

MODULE_NAME = "_trimast_output_hook"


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
    for stream in (sys.stdout, sys.stderr):
        file = getattr(stream, "buffer", None)
        if isinstance(file, io.FileIO):
            _complete_writes(file)


def _complete_writes(file: io.FileIO) -> None:
    write_once = io.FileIO.write

    def write(data: bytes) -> int:
        size = memoryview(data).nbytes
        total = 0
        written: int | None = write_once(file, data)
        while written is not None:
            total += written
            if total == size:
                return size
            written = write_once(file, memoryview(bytes(data))[total:])
        raise BlockingIOError(errno.EAGAIN, "write could not complete without blocking", total)

    # The stream keeps its identity and its type, on which libraries rely.
    vars(file)["write"] = write


if __name__ == "__main__":
    install()

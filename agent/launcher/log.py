"""The launcher's log: one JSON object per line, on standard error."""

import json
import os
import time
from contextlib import suppress
from typing import Final

LOG_BYTES_MAX: Final = 1024 * 1024


def log(event: str, **fields: object) -> None:
    line = {"event": event, "at": round(time.time(), 3), **fields}
    with suppress(OSError):  # On a full disk the tasks matter more than the log.
        if os.fstat(2).st_size > LOG_BYTES_MAX:
            _rotate()
        os.write(2, json.dumps(line).encode("ascii") + b"\n")


def _rotate() -> None:
    """Copy the log to `.1` and empty it. It cannot be renamed, since two processes append to it."""
    with suppress(OSError):
        path = os.readlink("/proc/self/fd/2")
        with open(path, "rb") as log_file, open(f"{path}.1", "wb") as older:
            older.write(log_file.read(2 * LOG_BYTES_MAX))
    os.ftruncate(2, 0)

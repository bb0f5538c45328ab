"""The launcher's log: one JSON object per line, on standard error."""

import json
import os
import time
from contextlib import suppress


def log(event: str, **fields: object) -> None:
    line = {"event": event, "at": round(time.time(), 3), **fields}
    with suppress(OSError):  # On a full disk the tasks matter more than the log.
        os.write(2, json.dumps(line).encode("ascii") + b"\n")

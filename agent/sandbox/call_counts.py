"""Reads the file in which a task counts its calls; see docs/reference/python-engines.md."""

import re
from pathlib import Path
from typing import Final

from trimast.agent.sandbox.last_line import read_last_line
from trimast.model.status_update import NO_CALLS, CallCounts

FILE: Final = "call-counts"
_LINE: Final = re.compile("([0-9]{1,9}) ([0-9]{1,9})")


def read_call_counts(sandbox: str | Path) -> CallCounts:
    """Return the counts in a sandbox, or zeros if the file is missing or malformed."""
    found = _LINE.fullmatch(read_last_line(f"{sandbox}/{FILE}"))
    if found is None:
        return NO_CALLS
    return CallCounts(int(found[1]), int(found[2]))

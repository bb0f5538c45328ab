"""Translates the reports of a launcher of release 1.0, which outlives the upgrade of its agent."""

import re
from typing import Final

_ERRNO: Final = re.compile(r"(?:its cgroup cannot be created: )?\[Errno ([0-9]{1,3})\]")


def infer_errno(reason: str) -> int | None:
    """Return the errno of a failed start, or None if its reason has none."""
    # Only the first number counts, because the name of the user's program may follow it.
    match = _ERRNO.match(reason)
    if match is None:
        return None
    return int(match[1])

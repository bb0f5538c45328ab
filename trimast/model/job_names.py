"""Valid names of jobs, and those with a meaning."""

import re
from typing import Final

from trimast.model.ids import fault_of_id

NAME_CHARS_MAX: Final = 200
TIME_CHARS: Final = 18
"""Of the due time in the names of runs."""
LAST: Final = "last"
"""Users may write this in place of the name of the job that was submitted last."""
ANY_END: Final = ":any"
"""After the name of a job in `after`: it may also fail."""
_NAME: Final = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_@:+-]*", re.ASCII)
_RUN: Final = re.compile(r".+@\d{4}-\d\d-\d\dT\d\d:\d\dZ", re.ASCII)
"""The names of runs of schedules."""
NAME_PATTERN: Final = f"^(?!{LAST}$|.*{ANY_END}$|{_RUN.pattern}$){_NAME.pattern}$"
"""Valid names, for the JSON schema."""


def fault_of_job_name(name: str) -> str | None:
    if len(name) > NAME_CHARS_MAX:
        return f"must have at most {NAME_CHARS_MAX} characters"
    if _NAME.fullmatch(name) is None:
        return f"may contain only letters, digits and _@:+-, not {name!r}"
    if name == LAST:
        return f"{LAST} stands for the newest job; choose another name"
    if name.endswith(ANY_END):
        return f"must not end with {ANY_END}, which has a meaning in `after`"
    if _RUN.fullmatch(name):
        return "must not look like the name of a run of a cron job"
    return fault_of_id(name)

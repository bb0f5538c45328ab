"""The formats of the strings in the fields of a job, each with its parser."""

import re
from contextlib import suppress
from datetime import UTC, datetime
from typing import Annotated, Final

from trimast.model.jobs.arrays import ARRAY_PATTERN, parse_array
from trimast.model.jobs.choices import KILL_SIGNALS
from trimast.model.specs import string_format
from trimast.model.units import DURATION_PATTERN, SIZE_PATTERN, duration_ms, parse_size_mib

NEVER: Final = "never"
DURATION_MAX: Final = "365d"
"""Limit of every duration of a job. The Mesos codec caps those of health checks at a year."""


def parse_duration(text: str) -> int:
    """Return a duration of a job in milliseconds. Raises ValueError."""
    milliseconds = duration_ms(text)
    if milliseconds > duration_ms(DURATION_MAX):
        raise ValueError(f"must be at most {DURATION_MAX}, not {text.strip()!r}")
    return milliseconds


def parse_duration_or_never(text: str) -> int | None:
    """Return the duration in milliseconds, or None for "never"."""
    if text == NEVER:
        return None
    return parse_duration(text)


_TERMINAL_PATTERN: Final = "([0-9]{1,4})x([0-9]{1,4})"


def parse_terminal_size(text: str) -> tuple[int, int]:
    """Return the rows and columns of a size such as `80x24`. Raises ValueError."""
    found = re.fullmatch(_TERMINAL_PATTERN, text)
    if found is None:
        raise ValueError(f"{text[:40]!r} is not a valid terminal size (example: 80x24)")
    return int(found[2]), int(found[1])


def parse_signal(text: str) -> str:
    """Return the full name of a signal such as `USR1`. Raises ValueError."""
    name = f"SIG{text.removeprefix('SIG')}"
    if name not in KILL_SIGNALS:
        raise ValueError(f"must be one of {', '.join(KILL_SIGNALS)}, not {text[:40]!r}")
    return name


def parse_moment(text: str) -> int:
    """Return a time in ISO 8601 with a zone as Unix time in milliseconds. Raises ValueError."""
    with suppress(ValueError, OverflowError):
        moment = datetime.fromisoformat(text)
        if moment.tzinfo is not None:
            return max(0, round(moment.astimezone(UTC).timestamp() * 1000))
    raise ValueError(f"{text[:40]!r} is not a time with a zone (example: 2030-01-31T18:00Z)")


Moment = Annotated[str, string_format("^[0-9]{4}", parse_moment, "2030-01-31T18:00Z")]
_SIGNAL_PATTERN: Final = f"^(SIG)?({'|'.join(name.removeprefix('SIG') for name in KILL_SIGNALS)})$"
Signal = Annotated[str, string_format(_SIGNAL_PATTERN, parse_signal, "SIGUSR1")]
TerminalSize = Annotated[str, string_format(f"^{_TERMINAL_PATTERN}$", parse_terminal_size, "80x24")]
Array = Annotated[str, string_format(f"^{ARRAY_PATTERN}$", parse_array, "1-30,45")]
Duration = Annotated[str, string_format(f"^{DURATION_PATTERN}$", parse_duration, "90s", "1h30m")]
DurationOrNever = Annotated[
    str, string_format(f"^({NEVER}|{DURATION_PATTERN})$", parse_duration_or_never, "90s", NEVER)
]
Size = Annotated[str, string_format(f"^{SIZE_PATTERN}$", parse_size_mib, "2G")]

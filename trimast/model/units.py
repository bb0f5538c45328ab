"""Parses and formats times, durations such as `1h30m`, and memory sizes such as `2G`."""

import re
from datetime import UTC, datetime
from functools import lru_cache
from typing import Final

MIB: Final = 1024 * 1024
STAT_BLOCK_BYTES: Final = 512
"""The unit of `st_blocks`, whatever the block size of the file system is; see stat(2)."""
DAY_MS: Final = 86_400_000
NS_PER_MS: Final = 1_000_000

_UNIT_MS: Final = {"ms": 1, "s": 1_000, "m": 60_000, "h": 3_600_000, "d": DAY_MS}
_UNIT: Final = (
    "ms|[Ss](?:ec(?:ond)?s?|EC(?:OND)?S?)?|[Mm](?:in(?:ute)?s?|IN(?:UTE)?S?)?"
    "|[Hh](?:(?:ou)?rs?|(?:OU)?RS?)?|[Dd](?:ays?|AYS?)?"
)
_PART: Final = rf"([0-9]{{1,9}}(?:\.[0-9]{{1,3}})?) ?({_UNIT})"
_SIXTIETHS: Final = "(?::[0-5]?[0-9])"
_CLOCK: Final = f"[0-9]{{1,9}}(?:{_SIXTIETHS}{{1,2}}|-[0-9]{{1,2}}{_SIXTIETHS}{{0,2}})"
"""The forms of Slurm: M:S, H:M:S, D-H, D-H:M and D-H:M:S."""
DURATION_PATTERN: Final = f"(?:{_PART}(?: ?{_PART}){{0,4}}|{_CLOCK})"


@lru_cache(16)  # Every submission has the same defaults.
def duration_ms(text: str) -> int:
    """Parse a duration such as `90s`, `1h30m` or `2:00:00`, and return it in milliseconds.

    Raises:
        ValueError: the string is not a duration.
    """
    if re.fullmatch(DURATION_PATTERN, text.strip()) is None:
        raise ValueError(f"{text[:40]!r} is not a valid duration (examples: 90s, 1h30m, 2:00:00)")
    if re.fullmatch("[0-9. ]*M *", text):
        raise ValueError(f"{text[:40]!r} may mean minutes or months (examples: 30m, 30d)")
    if ":" in text or "-" in text:
        numbers = re.split("[-:]", text)
        if "-" in text:
            units = "dhms"[: len(numbers)]
        else:
            units = "hms"[-len(numbers) :]
        return sum(
            int(number) * _UNIT_MS[unit] for number, unit in zip(numbers, units, strict=True)
        )
    return sum(
        round(float(number) * (_UNIT_MS.get(unit) or _UNIT_MS[unit[0].lower()]))
        for number, unit in re.findall(_PART, text)
    )


def duration_text(milliseconds: int) -> str:
    """Return the shortest exact form of a duration: 120000 is "2m", 90000 is "90s"."""
    for unit in ("d", "h", "m", "s"):
        if milliseconds and milliseconds % _UNIT_MS[unit] == 0:
            return f"{milliseconds // _UNIT_MS[unit]}{unit}"
    return f"{milliseconds}ms"


def format_mesos_duration(milliseconds: int) -> str:
    """Format a duration as Mesos does: a whole number of the largest possible unit."""
    for unit_ms, unit in (
        (DAY_MS, "days"),
        (3_600_000, "hrs"),
        (60_000, "mins"),
        (1000, "secs"),
    ):
        if milliseconds and milliseconds % unit_ms == 0:
            return f"{milliseconds // unit_ms}{unit}"
    return f"{milliseconds}ms"


def format_duration(milliseconds: int) -> str:
    """Format a duration in the largest unit that fits at least twice: 90s, 5m, 47h, 3d."""
    for unit in ("d", "h", "m"):
        if milliseconds >= 2 * _UNIT_MS[unit]:
            return f"{milliseconds // _UNIT_MS[unit]}{unit}"
    return f"{max(0, milliseconds) // 1000}s"


def format_elapsed(time_ms: float) -> str:
    """Format a duration with two or three digits: 85ms, 4.2s, 37s, 12m05s, 3h20m."""
    seconds = round(time_ms / 1000)
    if time_ms < 1_000:
        return f"{time_ms:.0f}ms"
    if time_ms < 9_950:
        return f"{time_ms / 1000:.1f}s"
    if seconds < 60:
        return f"{seconds}s"
    if seconds < 3_600:
        return f"{seconds // 60}m{seconds % 60:02d}s"
    return f"{seconds // 3_600}h{seconds // 60 % 60:02d}m"


def format_timestamp(wall_ms: int) -> str:
    """Format a Unix time as `2026-01-31 12:00:00 UTC`, or as a number if it is out of range."""
    try:
        return datetime.fromtimestamp(wall_ms / 1000, UTC).strftime("%Y-%m-%d %H:%M:%S UTC")
    except ValueError, OverflowError, OSError:
        return f"{wall_ms} ms"


def format_iso_timestamp(wall_ms: int) -> str:
    """Format a Unix time as `2026-01-31T12:00:00.000+00:00`, the form that audit logs store."""
    return datetime.fromtimestamp(wall_ms / 1000, UTC).isoformat(timespec="milliseconds")


AMOUNT_MAX: Final = 999_999_999
"""Limit of each scalar resource of an instance."""
SIZE_PATTERN: Final = r"([0-9]{1,9}(?:\.[0-9]{1,3})?)(?: ?([KMGTkmgt])(?:i?[Bb]|i)?)?"
_UNIT_MIB: Final = {"K": 1 / 1024, "M": 1, "G": 1024, "T": 1024 * 1024}


def parse_size_mib(text: str) -> float:
    """Return a size in MiB. Units are powers of 1024, as in Slurm and Docker; the default is M.

    Raises:
        ValueError: the string is not a size, or the size is out of range.
    """
    found = re.fullmatch(SIZE_PATTERN, text)
    if found is None:
        raise ValueError(f"{text[:40]!r} is not a valid size (examples: 512, 512M, 2G)")
    size = float(found[1]) * _UNIT_MIB[(found[2] or "M").upper()]
    if not 1 <= size <= AMOUNT_MAX:
        raise ValueError(f"must be from 1 to {AMOUNT_MAX} MiB, not {text!r}")
    return size


def format_mib(size_bytes: float) -> str:
    """Format a size as `1.5 MiB`."""
    return f"{size_bytes / MIB:.1f} MiB"


def format_clock(wall_ms: int) -> str:
    """Return the time of day, rounded up to a second."""
    seconds = (wall_ms + 999) // 1000
    return f"{datetime.fromtimestamp(seconds, UTC):%H:%M:%S} UTC"

"""Parses the times at which users and operators plan something."""

import re
from contextlib import suppress
from datetime import date, datetime, time, timedelta
from typing import Final

from trimast.model.units import duration_ms

_WEEKDAYS: Final = ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday")
_DATE_AND_TIME: Final = re.compile(
    r"[0-9W-]{7,10}(?:(?P<separator>[T ])[0-9]{2}(?::?[0-9]{2}(?P<seconds>:?[0-9]{2}"
    r"(?:[.,][0-9]{1,9})?)?)? ?(?:Z|(?P<zone>\+(?:0[0-9]|1[0-4])|-(?:0[0-9]|1[0-2]))"
    "(?::?[0-9]{2})?)?)?"
)
"""The forms of ISO 8601 with a real zone. `fromisoformat` reads 18.30 as 18:00:00.30."""
_NAMED_HOURS: Final = {"midnight": 0, "elevenses": 11, "noon": 12, "fika": 15, "teatime": 16}
_NAMED_DAYS: Final = {"today": 0, "tomorrow": 1}
_UNITS: Final = ("seconds", "minutes", "hours", "days", "weeks")
_CLOCK_FORMATS: Final = ("%H:%M:%S", "%I:%M:%S%p", "%I:%M%p", "%I%p")
_DATE_FORMATS: Final = ("%m%d%y", "%m/%d/%y", "%m.%d.%y", "%m/%d/%y-%H:%M", "%m/%d/%y-%H:%M:%S")


def resolve_begin(given: str | date, now: datetime) -> str:
    """Return a time, which may have a form of `sbatch --begin`, in ISO 8601 with a zone.

    Args:
        now: The local time, without a zone.

    Raises:
        ValueError: The string is not a time.
    """
    text = given if isinstance(given, str) else given.isoformat()
    try:
        moment = _parse_slurm_time(text.lower().replace(" ", ""), now)
        moment = moment or parse_planned_time(text, now)
        if moment.tzinfo is None:
            moment = moment.astimezone()
    except ValueError, OverflowError:
        examples = "18:00, Fri 18:00, now+2hours, 2030-01-31T18:00"
        raise ValueError(f"{text[:40]!r} is not a valid time (examples: {examples})") from None
    return moment.isoformat(timespec="seconds")


def _parse_slurm_time(text: str, now: datetime) -> datetime | None:
    """Return the time for a form that only Slurm has, or else None."""
    if text == "now":
        return now
    if text.startswith("now+"):
        # With a zone, an hour is an hour even when daylight saving time begins.
        return now.astimezone() + _parse_delay(text.removeprefix("now+"))
    if text in _NAMED_DAYS:
        return datetime.combine(now, time()) + timedelta(days=_NAMED_DAYS[text])
    if text in _NAMED_HOURS:
        text = f"{_NAMED_HOURS[text]}:00:00"
    for pattern in _CLOCK_FORMATS:
        with suppress(ValueError):
            today = datetime.combine(now, time.strptime(text, pattern))
            return today if today > now else today + timedelta(days=1)
    if text.isdecimal() and len(text) != len("MMDDYY"):
        return None  # `strptime` would read 1830 as a day in 2030.
    for pattern in _DATE_FORMATS:
        with suppress(ValueError):
            return datetime.strptime(text, pattern)  # noqa: DTZ007 - The caller adds the zone.
    return None


def _parse_delay(text: str) -> timedelta:
    """Parse `90`, `1hour`, `2days`, or a duration such as `1h30m`. Raises ValueError."""
    if found := re.fullmatch("([0-9]{1,9})([a-z]{0,7})", text):
        for unit in _UNITS:
            if unit.startswith(found[2]):
                return timedelta(**{unit: int(found[1])})
    return timedelta(milliseconds=duration_ms(text))


def parse_planned_time(text: str, now: datetime) -> datetime:
    """Return the time in ISO 8601, or the next one that matches `18:00` or `Fri 18:00`.

    Args:
        now: The local time, without a zone. The result has one only if the text does.

    Raises:
        ValueError: The text has none of these forms.
    """
    text = " ".join(text.split())
    if text[:4].isdigit():
        return _parse_date_and_time(text.upper())
    weekday, _, clock = text.lower().rpartition(" ")
    hour, minute = map(int, clock.split(":"))
    today = datetime.combine(now, time(hour, minute))
    for days in range(len(_WEEKDAYS) + 1):
        candidate = today + timedelta(days=days)
        name = _WEEKDAYS[candidate.weekday()]
        if candidate > now and weekday in ("", name, name[:3]):
            return candidate
    raise ValueError(f"{weekday!r} is not a weekday")


def _parse_date_and_time(text: str) -> datetime:
    found = _DATE_AND_TIME.fullmatch(text)
    if found is None:
        raise ValueError(f"{text!r} is not a time in ISO 8601")
    is_west = (found["zone"] or "").startswith("-")
    if is_west and found["separator"] == " " and not found["seconds"]:
        raise ValueError(f"{text!r} may be a period, or a time with a zone")
    return datetime.fromisoformat(text)

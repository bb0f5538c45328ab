"""Parses the times at which operators plan something."""

import re
from datetime import datetime, time, timedelta
from typing import Final

_WEEKDAYS: Final = ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday")
_DATE_AND_TIME: Final = re.compile(
    r"[0-9W-]{7,10}(?:(?P<separator>[T ])[0-9]{2}(?::?[0-9]{2}(?P<seconds>:?[0-9]{2}"
    r"(?:[.,][0-9]{1,9})?)?)? ?(?:Z|(?P<zone>\+(?:0[0-9]|1[0-4])|-(?:0[0-9]|1[0-2]))"
    "(?::?[0-9]{2})?)?)?"
)
"""The forms of ISO 8601 with a real zone. `fromisoformat` reads 18.30 as 18:00:00.30."""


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

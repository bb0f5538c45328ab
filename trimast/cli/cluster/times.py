"""Parses the times at which operators plan something."""

from datetime import datetime, time, timedelta
from typing import Final

_WEEKDAYS: Final = ("monday", "tuesday", "wednesday", "thursday", "friday", "saturday", "sunday")


def parse_planned_time(text: str, now: datetime) -> datetime:
    """Return the time in ISO 8601, or the next one that matches `18:00` or `Fri 18:00`.

    Args:
        now: The local time, without a zone. The result has one only if the text does.

    Raises:
        ValueError: The text has none of these forms.
    """
    if text[:4].isdigit():
        return datetime.fromisoformat(text)
    weekday, _, clock = text.strip().lower().rpartition(" ")
    hour, minute = map(int, clock.split(":"))
    today = datetime.combine(now, time(hour, minute))
    for days in range(len(_WEEKDAYS) + 1):
        candidate = today + timedelta(days=days)
        name = _WEEKDAYS[candidate.weekday()]
        if candidate > now and weekday in ("", name, name[:3]):
            return candidate
    raise ValueError(f"{weekday!r} is not a weekday")

"""Times at which a schedule starts its job: the five fields of crontab(5), in a time zone.

`cronsim` computes them as Debian's cron does, also when clocks are changed: see
docs/decisions/0030-cronsim.md.

Time zones differ between machines with other releases of their data. So only the leader asks here,
and its commands carry the result.
"""

from collections.abc import Iterator
from datetime import UTC, datetime, tzinfo
from functools import lru_cache
from typing import Final
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from cronsim import CronSim, CronSimError

from trimast.model.job_choices import Overlap
from trimast.model.value import Value

_CHANGE_MS: Final = 3 * 3_600_000
"""Local times of so long before and after a change of clocks may be out of order."""
_VALID: Final = {
    "minute": "0 to 59",
    "hour": "0 to 23",
    "day-of-month": "1 to 31, as far as the month has them",
    "month": "1 to 12, or jan to dec",
    "day-of-week": "0 to 7, or sun to sat",
}
_SHORT: Final = {
    "@hourly": "0 * * * *",
    "@daily": "0 0 * * *",
    "@midnight": "0 0 * * *",
    "@weekly": "0 0 * * 0",
    "@monthly": "0 0 1 * *",
    "@yearly": "0 0 1 1 *",
    "@annually": "0 0 1 1 *",
}


class Cron(Value):
    """
    Attributes:
        schedule: minute, hour, day of the month, month and weekday, as in crontab(5).
        time_zone: name of a time zone, such as Europe/Berlin.
        max_delay_ms: maximum delay of a missed run.
    """

    schedule: str
    time_zone: str
    overlap: Overlap
    max_delay_ms: int


def check_cron(cron: Cron) -> None:
    """
    Raises:
        ValueError: names the invalid field and what would be right.
    """
    _zone(cron.time_zone)
    if next_due_ms(cron, 0) is None:
        raise ValueError(f"{cron.schedule!r} is never due")


def next_due_ms(cron: Cron, after_ms: int) -> int | None:
    """The first due time after this one."""
    return next((due_ms for due_ms in _dues(cron, after_ms) if due_ms > after_ms), None)


def last_due_ms(cron: Cron, until_ms: int, *, after_ms: int) -> int | None:
    """The newest due time up to this one, if there is one after `after_ms`."""
    zone = _zone(cron.time_zone)
    around = [_local(until_ms + by_ms, zone) for by_ms in (-_CHANGE_MS, _CHANGE_MS)]
    is_usual = around[0].utcoffset() == around[1].utcoffset()
    begin_ms = until_ms + (1_000 if is_usual else _CHANGE_MS)
    dues = _dues(cron, begin_ms, is_reverse=True)
    due_ms = next((due_ms for due_ms in dues if due_ms <= until_ms), after_ms)
    return due_ms if due_ms > after_ms else None


def _dues(cron: Cron, begin_ms: int, *, is_reverse: bool = False) -> Iterator[int]:
    """Due times after this one, or before it and backwards."""
    fields = _SHORT.get(cron.schedule.lower(), cron.schedule)
    if len(fields.split()) != 5:
        how = "minute, hour, day, month and weekday, as in '30 2 * * mon-fri'"
        raise ValueError(
            f"{cron.schedule!r} must have five fields: {how}; or be one of {', '.join(_SHORT)}"
        )
    try:
        for due in CronSim(fields, _local(begin_ms, _zone(cron.time_zone)), reverse=is_reverse):
            yield round(due.timestamp()) * 1000
    except CronSimError as error:
        field = str(error).removeprefix("Bad ")
        how = f"write {_VALID.get(field, 'numbers')}, *, or as in 1-5, */10 and 1,15"
        raise ValueError(f"{cron.schedule!r} has an invalid {field}: {how}") from None


def _local(at_ms: int, zone: tzinfo) -> datetime:
    return datetime.fromtimestamp(at_ms // 1000, UTC).astimezone(zone)


@lru_cache(maxsize=1_000)
def _zone(name: str) -> tzinfo:
    if name == "UTC":
        return UTC
    try:
        return ZoneInfo(name)
    except (ZoneInfoNotFoundError, ValueError, OSError):
        raise ValueError(f"unknown time zone {name!r} (example: Europe/Berlin)") from None

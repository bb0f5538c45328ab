"""Schedules of cron jobs: the five fields of crontab(5), in a time zone.

`cronsim` evaluates them as Debian's cron does, including daylight saving time changes; see
docs/decisions/0030-cronsim.md.

Machines may have different versions of the time zone database. Therefore only the leader evaluates
schedules, and its commands carry the result.
"""

from collections.abc import Iterator
from datetime import UTC, datetime, tzinfo
from functools import lru_cache
from typing import Final
from zoneinfo import ZoneInfo, ZoneInfoNotFoundError

from cronsim import CronSim, CronSimError

from trimast.model.jobs.choices import Overlap
from trimast.model.value import Value

SCHEDULE_CHARS_MAX: Final = 500
"""Enough to list every value of every field."""
TIME_ZONE_CHARS_MAX: Final = 100
_CHANGE_MS: Final = 3 * 3_600_000
"""Local times within this distance of a clock change may be out of order."""
_VALID: Final = {
    "minute": "0 to 59",
    "hour": "0 to 23",
    "day-of-month": "1 to 31, depending on the month",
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
    """The schedule of a cron job.

    Attributes:
        schedule: Minute, hour, day of the month, month and weekday, as in crontab(5).
        time_zone: The name of a time zone, such as Europe/Berlin.
        max_delay_ms: The maximum delay of a missed run.
    """

    schedule: str
    time_zone: str
    overlap: Overlap
    max_delay_ms: int


def check_cron(cron: Cron) -> None:
    """Raise a ValueError that names the invalid field, if there is one."""
    if len(cron.schedule) > SCHEDULE_CHARS_MAX:
        raise ValueError(f"the schedule must have at most {SCHEDULE_CHARS_MAX} characters")
    if len(cron.time_zone) > TIME_ZONE_CHARS_MAX:
        raise ValueError(f"the time zone must have at most {TIME_ZONE_CHARS_MAX} characters")
    _zone(cron.time_zone)
    if next_due_ms(cron, 0) is None:
        raise ValueError(f"{cron.schedule!r} is never due")


def next_due_ms(cron: Cron, after_ms: int) -> int | None:
    """Return the first due time after `after_ms`, or None."""
    return next(
        (due_ms for due_ms in _iterate_due_times(cron, after_ms) if due_ms > after_ms), None
    )


def last_due_ms(cron: Cron, until_ms: int, *, after_ms: int) -> int | None:
    """Return the latest due time after `after_ms` and up to `until_ms`, or None."""
    zone = _zone(cron.time_zone)
    around = [_local(until_ms + by_ms, zone) for by_ms in (-_CHANGE_MS, _CHANGE_MS)]
    is_usual = around[0].utcoffset() == around[1].utcoffset()
    margin_ms = 1_000 if is_usual else _CHANGE_MS
    begin_ms = until_ms + margin_ms
    dues = _iterate_due_times(cron, begin_ms, is_reverse=True)
    due_ms = next((due_ms for due_ms in dues if due_ms <= until_ms), after_ms)
    if due_ms > after_ms:
        return due_ms
    return None


def _iterate_due_times(cron: Cron, begin_ms: int, *, is_reverse: bool = False) -> Iterator[int]:
    """Yield the due times after `begin_ms`, or those before it in reverse order."""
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
    except ZoneInfoNotFoundError, ValueError, OSError, TypeError, RecursionError:
        # If the package tzdata is installed, the errors of its lookup are passed on too.
        raise ValueError(f"unknown time zone {name!r} (example: Europe/Berlin)") from None

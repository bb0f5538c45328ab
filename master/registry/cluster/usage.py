"""Resource usage by user, for reports and for fair sharing; see decision 173.

Usage is recorded by day. An expired day is added to its month, so all usage is in one of the two.
"""

from collections.abc import Iterator
from datetime import date, timedelta
from typing import Final, NamedTuple

from trimast.master.registry.clock import ClockReading
from trimast.model.resources import NOTHING, Resources
from trimast.model.units import DAY_MS

RETENTION_DAYS: Final = 92
RETENTION_MONTHS: Final = 60
FIRST_DATE: Final = date(1970, 1, 1)
"""The date with the number 0. Dates are in UTC."""
_CALENDAR_CYCLE_DAYS: Final = 146_097
"""The calendar repeats after 400 years."""
USED_MAX: Final = 2**63 - 1
"""Sums saturate here, because snapshots cannot store larger integers."""
USES_MAX: Final = 5_000
"""The maximum number of usage keys per day or month. Further usage is recorded by role and user
only, so each of those pairs adds at most one more key."""
ROLES_PER_USER_MAX: Final = 100
"""The number of such pairs for each user, who may be able to invent roles. Further usage is
recorded by user only."""


class UsageKey(NamedTuple):
    """The key under which usage is recorded.

    Attributes:
        work: The name of a job or a framework.
    """

    role: str
    user: str
    work: str


Usage = dict[int, dict[UsageKey, Resources]]
"""Scalars by day of the cluster clock, in seconds x thousandths: 3,600,000 of `cpus` are one core
for an hour."""


def record_usage(
    usage: Usage,
    use: UsageKey,
    amounts: Resources,
    start_ms: int,
    end_ms: int,
) -> Usage:
    """Record what a task used between two times on the cluster clock. Return the expired days."""
    expired: Usage = {}
    for day, ms in split_by_day(start_ms, end_ms):
        if day not in usage:
            for old in [recorded for recorded in usage if recorded <= day - RETENTION_DAYS]:
                expired[old] = usage.pop(old)
        _add(usage.setdefault(day, {}), use, amounts, ms)
    return expired


def archive_days(months: Usage, days: Usage, clock: ClockReading) -> None:
    """Add expired days to their months, whose keys are the numbers of their first dates."""
    for day, uses in days.items():
        month = find_month(day + count_skew_days(clock))
        for use, seconds in uses.items():
            _add_to_month(months, month, use, seconds, 1000)


def archive_task(
    months: Usage, use: UsageKey, amounts: Resources, run: tuple[int, int], clock: ClockReading
) -> None:
    """Record what a task has used in a run before the days that `record_usage` counts."""
    skew_ms = count_skew_days(clock) * DAY_MS
    start_ms, end_ms = run
    end_ms -= RETENTION_DAYS * DAY_MS
    for month, ms in split_by_month(start_ms + skew_ms, end_ms + skew_ms):
        _add_to_month(months, month, use, amounts, ms)


def count_skew_days(clock: ClockReading) -> int:
    """Return what to add to a day of the cluster clock to get the number of its date."""
    return (clock.skew_ms + DAY_MS // 2) // DAY_MS


def find_month(day: int) -> int:
    """Return the number of the first date in the month of this one, even beyond the year 9999."""
    return day + 1 - (FIRST_DATE + timedelta(days=day % _CALENDAR_CYCLE_DAYS)).day


def _add_to_month(months: Usage, month: int, use: UsageKey, amounts: Resources, ms: int) -> None:
    _add(months.setdefault(month, {}), use._replace(work=""), amounts, ms)
    # Months expire by their number, not by their age, or a wrong clock could erase all of them.
    if len(months) > RETENTION_MONTHS:
        del months[min(months)]


def _add(uses: dict[UsageKey, Resources], use: UsageKey, amounts: Resources, ms: int) -> None:
    key = use
    if use not in uses and len(uses) >= USES_MAX:
        key = use._replace(work="")
        if key not in uses and _has_too_many_roles(uses, use.user):
            key = key._replace(role="")
    # Every master runs this for every task, so it builds only one `Resources`.
    totals = dict(uses.get(key, NOTHING).scalars)
    for name, milli in amounts.scalars:
        if used := milli * ms // 1000:
            totals[name] = min(totals.get(name, 0) + used, USED_MAX)
    uses[key] = Resources(tuple(sorted(totals.items())))


def _has_too_many_roles(uses: dict[UsageKey, Resources], user: str) -> bool:
    if UsageKey(role="", user=user, work="") in uses:
        return True  # So the keys are counted only once for each role that the user may add.
    return sum(key.user == user and not key.work for key in uses) >= ROLES_PER_USER_MAX


def split_by_day(start_ms: int, end_ms: int) -> Iterator[tuple[int, int]]:
    """Yield each day that overlaps the interval, with the overlap in milliseconds."""
    start_ms = max(start_ms, end_ms - RETENTION_DAYS * DAY_MS)
    while start_ms < end_ms:
        day = start_ms // DAY_MS
        until_ms = min(end_ms, (day + 1) * DAY_MS)
        yield day, until_ms - start_ms
        start_ms = until_ms


def split_by_month(start_ms: int, end_ms: int) -> Iterator[tuple[int, int]]:
    """Yield each month that overlaps the interval, with the overlap in milliseconds."""
    start_ms = max(start_ms, end_ms - RETENTION_MONTHS * 31 * DAY_MS)
    while start_ms < end_ms:
        month = find_month(start_ms // DAY_MS)
        until_ms = min(end_ms, find_month(month + 31) * DAY_MS)
        yield month, until_ms - start_ms
        start_ms = until_ms

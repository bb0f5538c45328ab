"""Sums the resource usage of users, including running tasks.

A period is a range of the numbers of dates; see `FIRST_DATE`.
"""

from collections.abc import Iterable, Iterator, Sequence
from datetime import date, timedelta
from enum import StrEnum
from itertools import product
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from trimast.master.registry.clock import ClockReading, ClusterMs
from trimast.master.registry.cluster.usage import (
    FIRST_DATE,
    RETENTION_DAYS,
    UsageKey,
    count_skew_days,
    find_month,
    split_by_day,
    split_by_month,
)
from trimast.master.registry.runs import measure_run
from trimast.master.registry.state import RegistryState
from trimast.model.framework import ancestor_roles
from trimast.model.resources import Resources
from trimast.model.units import DAY_MS

HOUR_S: Final = 3600


class UsageBy(StrEnum):
    ROLE = "role"
    """Each role includes its descendants."""
    USER = "user"
    JOB = "job"
    """Groups by job name or framework name."""
    DAY = "day"
    MONTH = "month"


class UsageRow(Struct, frozen=True):
    """The usage of one group, such as a role, or a user in a month.

    Attributes:
        name: The name of the role, user, job or framework, or the date. Spaces separate several.
        cpu_hours, mem_gib_hours, gpu_hours: The requested amount, multiplied by its duration.
        group: The parts of `name`, one for each value of `by`.
    """

    name: str
    cpu_hours: float
    mem_gib_hours: float
    gpu_hours: float
    group: tuple[str, ...]


def choose_period(
    clock: ClockReading,
    now_ms: int,
    by: Sequence[UsageBy],
    *,
    period_ms: int,
    first_date: date | None = None,
    last_date: date | None = None,
) -> range:
    """Return the period of these dates or, without them, the days of the last `period_ms`.

    Raises:
        ValueError: The records cannot tell the usage of exactly this period.
    """
    now_ms = _align_to_dates(clock, now_ms - clock.skew_ms)
    today = now_ms // DAY_MS
    oldest_day = today - RETENTION_DAYS + 1
    if first_date is None:
        if last_date is not None:
            raise ValueError("a period with a last date also needs a first date")
        if period_ms > RETENTION_DAYS * DAY_MS:
            raise ValueError(f"choose a period of at most {RETENTION_DAYS}d, or give its dates")
        return range(max(oldest_day, (now_ms - period_ms) // DAY_MS), today + 1)
    if last_date is not None and last_date < first_date:
        raise ValueError(f"the first date, {first_date}, is after the last one, {last_date}")
    last_day = today if last_date is None else (last_date - FIRST_DATE).days
    period = range((first_date - FIRST_DATE).days, last_day + 1)
    problem = f"before {_format_date(oldest_day)}, usage is kept only by month, role and user"
    if period.start < oldest_day and (UsageBy.JOB in by or UsageBy.DAY in by):
        raise ValueError(f"{problem}; choose a later period, or do not sum by job or day")
    if any(day < oldest_day and day != find_month(day) for day in (period.start, period.stop)):
        raise ValueError(f"{problem}; choose whole months")
    return period


def usage_rows(
    registry: RegistryState, period: range, now_ms: int, by: Sequence[UsageBy]
) -> Iterator[UsageRow | None]:
    """Yield the usage rows. Yield None while summing, to let the caller pause.

    Args:
        now_ms: The wall-clock time.
    """
    sums: dict[tuple[str, ...], dict[str, float]] = {}

    def add(use: UsageKey, day: int, amounts: Resources, seconds: float = 1) -> None:
        for group in product(*(_list_groups(use, day, field) for field in by)):
            used = sums.setdefault(group, {})
            for resource, milli in amounts.scalars:
                used[resource] = used.get(resource, 0) + milli * seconds

    # All is copied before the first pause, or a task that finishes meanwhile would count twice.
    clock = registry.clock
    running = list(registry.tasks.values())
    days = [(day + count_skew_days(clock), uses) for day, uses in registry.usage.items()]
    records = [
        (day, dict(uses)) for day, uses in (*days, *registry.monthly_usage.items()) if day in period
    ]
    for day, uses in records:
        for use, used_seconds in uses.items():
            add(use, day, used_seconds)
            yield None
    now = replace(clock, clock_ms=ClusterMs(now_ms - clock.skew_ms))
    for task in running:
        if task.holds_resources:
            run = measure_run(task, registry.agents.get(task.agent_id), now, last=None)
            start_ms = max(period.start * DAY_MS, _align_to_dates(clock, run.start_ms))
            end_ms = min(period.stop * DAY_MS, _align_to_dates(clock, run.end_ms))
            use = registry.usage_key_of(task)
            for day, ms in _split(start_ms, end_ms, by):
                add(use, day, task.info.resources.amounts, ms / 1000)
        yield None
    for group, used in sums.items():
        cpus, mem, gpus = (
            used.get(resource, 0) / 1000 / HOUR_S for resource in ("cpus", "mem", "gpus")
        )
        yield UsageRow(" ".join(group), round(cpus, 3), round(mem / 1024, 3), round(gpus, 3), group)


def _list_groups(use: UsageKey, day: int, by: UsageBy) -> Iterable[str]:
    match by:
        case UsageBy.ROLE:
            return (use.role, *ancestor_roles(use.role))
        case UsageBy.USER:
            return (use.user,)
        case UsageBy.JOB:
            return (use.work,)
        case UsageBy.DAY:
            return (_format_date(day),)
        case UsageBy.MONTH:
            return (_format_date(day).rpartition("-")[0],)


def _split(start_ms: int, end_ms: int, by: Sequence[UsageBy]) -> Iterator[tuple[int, int]]:
    if UsageBy.DAY in by:
        return split_by_day(start_ms, end_ms)
    return split_by_month(start_ms, end_ms)


def _align_to_dates(clock: ClockReading, clock_ms: int) -> int:
    """Shift a time of the cluster clock by whole days, so that its day is the number of a date."""
    return clock_ms + count_skew_days(clock) * DAY_MS


def _format_date(day: int) -> str:
    return (FIRST_DATE + timedelta(days=day)).isoformat()

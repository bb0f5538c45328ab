"""Daily resource usage by user, for reports and for fair sharing."""

from collections.abc import Iterator
from typing import Final, NamedTuple

from trimast.model.resources import NOTHING, Resources
from trimast.model.units import DAY_MS

RETENTION_DAYS: Final = 92
USED_MAX: Final = 2**63 - 1
"""Sums saturate here, because snapshots cannot store larger integers."""
USES_MAX: Final = 5_000
"""The maximum number of usage keys per day. Further usage is recorded by role and user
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
) -> None:
    """Record the resources that a task used between two times on the cluster clock."""
    for day, ms in _split_by_day(start_ms, end_ms):
        if day not in usage:
            for old in [recorded for recorded in usage if recorded <= day - RETENTION_DAYS]:
                del usage[old]
        uses = usage.setdefault(day, {})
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


def _split_by_day(start_ms: int, end_ms: int) -> Iterator[tuple[int, int]]:
    """Yield each day that overlaps the interval, with the overlap in milliseconds."""
    start_ms = max(start_ms, end_ms - RETENTION_DAYS * DAY_MS)
    while start_ms < end_ms:
        day = start_ms // DAY_MS
        until_ms = min(end_ms, (day + 1) * DAY_MS)
        yield day, until_ms - start_ms
        start_ms = until_ms

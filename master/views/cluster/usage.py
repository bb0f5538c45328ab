"""Sums the resource usage of users, including running tasks."""

from collections.abc import Iterator
from dataclasses import dataclass
from enum import StrEnum
from typing import Final

from trimast.master.registry.cluster.usage import RETENTION_DAYS, UsageKey
from trimast.master.registry.state import RegistryState
from trimast.model.resources import NOTHING, Resources
from trimast.model.units import DAY_MS

HOUR_S: Final = 3600


class UsageBy(StrEnum):
    ROLE = "role"
    USER = "user"
    JOB = "job"
    """Groups by job name or framework name."""


@dataclass(frozen=True, slots=True)
class UsageRow:
    """The usage of one role, user, job or framework.

    Attributes:
        name: The name of the role, user, job or framework.
        cpu_hours, mem_gib_hours, gpu_hours: The requested amount, multiplied by its duration.
    """

    name: str
    cpu_hours: float
    mem_gib_hours: float
    gpu_hours: float


def validate_period(period_ms: int) -> str | None:
    """Return an error if the usage of finished tasks is not kept for this long, or None."""
    if period_ms <= RETENTION_DAYS * DAY_MS:
        return None
    return f"usage is kept for {RETENTION_DAYS} days; choose a period of at most {RETENTION_DAYS}d"


def usage_rows(
    registry: RegistryState, since_ms: int, now_ms: int, by: UsageBy
) -> Iterator[UsageRow | None]:
    """Yield the usage rows, largest first. Yield None while summing, to let the caller pause.

    Args:
        since_ms, now_ms: Wall-clock times. Usage of finished tasks is stored per day, so the
            first day counts in full, also for running tasks. Days that are no longer kept do not
            count.
    """
    sums: dict[str, dict[str, float]] = {}

    def add(use: UsageKey, seconds: Resources, factor: float = 1) -> None:
        name = {UsageBy.ROLE: use.role, UsageBy.USER: use.user, UsageBy.JOB: use.work}[by]
        used = sums.setdefault(name, {})
        for resource, milli in seconds.scalars:
            used[resource] = used.get(resource, 0) + milli * factor

    first_day = (since_ms - registry.clock.skew_ms) // DAY_MS
    today = (now_ms - registry.clock.skew_ms) // DAY_MS
    first_day = max(first_day, today - RETENTION_DAYS + 1)
    running = list(registry.tasks.values())
    for day, uses in list(registry.usage.items()):
        if day >= first_day:
            for use, seconds in list(uses.items()):
                add(use, seconds)
        yield None
    for task in running:
        ran_ms = now_ms - registry.clock.to_wall(max(first_day * DAY_MS, task.launched_clock_ms))
        held = task.info.resources.amounts if task.holds_resources else NOTHING
        add(registry.usage_key_of(task), held, max(0, ran_ms) / 1000)
        yield None
    for name, used in sorted(sums.items(), key=lambda row: (-row[1].get("cpus", 0), row[0])):
        cpus, mem, gpus = (
            used.get(resource, 0) / 1000 / HOUR_S for resource in ("cpus", "mem", "gpus")
        )
        yield UsageRow(name, round(cpus, 3), round(mem / 1024, 3), round(gpus, 3))

"""Describes what jobs need in order to start, and bounds the needs of many jobs from below."""

from collections.abc import Iterable
from functools import lru_cache, reduce
from itertools import pairwise
from typing import Final

from msgspec.structs import replace

from trimast.master.leader.scheduler.time_limits import REPORT_MS, START_MS, longest_stay_ms
from trimast.model.ids import JobName
from trimast.model.jobs.info import Constraint, JobInfo
from trimast.model.jobs.parser import job_from_fields
from trimast.model.resources import NOTHING, Resources
from trimast.model.value import Value

BOUNDS_MAX: Final = 6
"""The most needs that stand for a part of the queue."""
_UNLIMITED: Final = 1 << 62
_PLAIN_JOB: Final = job_from_fields({"name": "plain", "command": ["true"]})


class Need(Value, cache_hash=True):
    """Conditions without which a job cannot start. The defaults demand nothing.

    Attributes:
        resources, ports: What one instance takes.
        instances: How many instances must start together.
        stay_ms, priority, is_service: These decide which reserved room the job may use.
    """

    resources: Resources = NOTHING
    ports: int = 0
    constraints: tuple[Constraint, ...] = ()
    instances: int = 1
    max_per_agent: int = _UNLIMITED
    stay_ms: int = 0
    priority: int = _UNLIMITED
    is_service: bool = True

    @classmethod
    def of(cls, job: JobInfo) -> Need:
        stay_ms = None if job.policy.is_at_most_once else longest_stay_ms(job)
        return cls(
            resources=job.run.template.resources,
            ports=job.run.ports,
            constraints=job.policy.constraints,
            instances=job.min_started,
            max_per_agent=job.policy.max_per_agent or _UNLIMITED,
            stay_ms=stay_ms or _UNLIMITED,
            priority=job.policy.priority,
            is_service=job.policy.is_service,
        )

    def is_within(self, other: Need) -> bool:
        """Return whether this need is met wherever the other one is."""
        return (
            self.stay_ms <= other.stay_ms
            and self.instances <= other.instances
            and self.priority >= other.priority
            and all(map(other.constraints.__contains__, self.constraints))
            and other.resources.covers(self.resources)
            and self.ports <= other.ports
            and self.max_per_agent >= other.max_per_agent
            and self.is_service >= other.is_service
        )

    def common(self, other: Need) -> Need:
        """Return the greatest need that is within both."""
        return Need(
            resources=self.resources.common(other.resources),
            ports=min(self.ports, other.ports),
            constraints=tuple(filter(other.constraints.__contains__, self.constraints)),
            instances=min(self.instances, other.instances),
            max_per_agent=max(self.max_per_agent, other.max_per_agent),
            stay_ms=min(self.stay_ms, other.stay_ms),
            priority=max(self.priority, other.priority),
            is_service=self.is_service or other.is_service,
        )


UNKNOWN_NEED: Final = Need()
"""Stands for a job that has to be examined itself."""


def find_bounds(needs: Iterable[Need], limit: int = BOUNDS_MAX) -> tuple[Need, ...]:
    """Return at most `limit` needs, so that one of them is within each of the given ones.

    These are the minimal needs (the Pareto front). A single minimum would not do: that of a job
    with many CPUs and a job with much memory fits where neither does. If there are too many,
    neighbors are replaced by what they have in common.
    """
    bounds: list[Need] = []
    for need in sorted(dict.fromkeys(needs), key=_sort_key):
        for bound in reversed(bounds[-BOUNDS_MAX:]):
            if bound.is_within(need):
                break
        else:
            bounds.append(need)
    if len(bounds) <= limit:
        return tuple(bounds)
    edges = [len(bounds) * part // limit for part in range(limit + 1)]
    return tuple(reduce(Need.common, bounds[begin:end]) for begin, end in pairwise(edges))


def _sort_key(need: Need) -> tuple[object, ...]:
    """Put similar needs next to each other, the smaller ones first."""
    constraints = tuple(map(str, need.constraints))
    scalars = need.resources.scalars
    return constraints, len(scalars), need.instances, scalars, need.stay_ms, -need.priority


def is_imagined(job: JobInfo) -> bool:
    """Return whether a job comes from `imagine_job`."""
    return not job.name


@lru_cache(1_024)
def imagine_job(need: Need, role: str) -> JobInfo:
    """Return a job that has this need and no other, so that `feasibility.py` can judge the need."""
    template = replace(
        _PLAIN_JOB.run.template,
        resources=need.resources,
        max_completion_ms=need.stay_ms - START_MS - REPORT_MS,
        kill_grace_ms=0,
    )
    policy = replace(
        _PLAIN_JOB.policy,
        role=role,
        priority=need.priority,
        constraints=need.constraints,
        is_gang=need.instances > 1,
        is_service=need.is_service,
        max_parallel=need.instances,
        max_per_agent=need.max_per_agent,
    )
    run = replace(_PLAIN_JOB.run, template=template, ports=need.ports)
    return replace(_PLAIN_JOB, name=JobName(""), count=need.instances, run=run, policy=policy)

"""Scores agents for the next instance of a job. The lowest score is the best agent."""

from typing import Final

from master.jobs.fitting import Room
from trimast.model.ids import AgentId
from trimast.model.job import JobInfo
from trimast.model.job_choices import Strategy
from trimast.model.resources import Resources

Score = tuple[int, int, AgentId]
"""The agent id breaks ties, so that placement is deterministic."""

_WHOLE: Final = 1 << 20


def score(placement: Strategy, room: Room) -> Score:
    free = scarcest_free(room.total, room.free)
    match placement:
        case Strategy.PACK:
            return free, 0, room.agent_id
        case Strategy.SPREAD:
            return room.running, -free, room.agent_id
        case Strategy.BALANCE:
            return -free, 0, room.agent_id


def missing_share(job: JobInfo, room: Room) -> int:
    """Return the largest resource shortfall for one instance, as a fraction of the total."""
    free, total = dict(room.free.scalars), dict(room.total.scalars)
    missing = ((milli - free.get(name, 0), total.get(name, 1)) for name, milli in _wanted(job))
    return max((_WHOLE * lacks // whole for lacks, whole in missing), default=0)


def _wanted(job: JobInfo) -> tuple[tuple[str, int], ...]:
    return job.template.resources.scalars


def scarcest_free(total: Resources, free: Resources) -> int:
    """Return the free fraction of the scarcest resource, from 0 to `_WHOLE`."""
    left = dict(free.scalars)
    return min((left.get(name, 0) * _WHOLE // milli for name, milli in total.scalars), default=0)

"""Chooses agents to keep free for a job that has waited for long, until it fits on them."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from master.jobs.fitting import Misfit, Room, misfit, number_fitting
from master.jobs.policies import missing_share
from trimast.model.ids import AgentId, JobName
from trimast.model.job import JobInfo
from trimast.model.resources import NOTHING, Resources


@dataclass(frozen=True, slots=True)
class KeptFree:
    """Agents on which nothing of other jobs is started."""

    job: JobName
    agent_ids: frozenset[AgentId]


def agents_to_keep(
    job: JobInfo, rooms: Iterable[Room], lasting: Mapping[AgentId, Resources]
) -> frozenset[AgentId]:
    """As few agents as possible, and those that come closest: all instances of a job that starts
    them together must fit there, else one of them.

    Args:
        lasting: what services use on each agent, which will not become free by itself.

    Returns:
        none if all of them are not enough, or if there is room already.
    """
    count = job.count if job.is_gang else 1
    able = {None, Misfit.BUSY} if job.is_gang else {Misfit.BUSY}
    found = [room for room in rooms if misfit(job, room) in able]
    chosen: set[AgentId] = set()
    for room in sorted(found, key=lambda room: (missing_share(job, room), room.agent_id)):
        later = room.total - lasting.get(room.agent_id, NOTHING)
        fits = number_fitting(job, later, min(count, job.max_per_agent or count))
        if fits:
            chosen.add(room.agent_id)
            count -= fits
        if count <= 0:
            return frozenset(chosen)
    return frozenset()

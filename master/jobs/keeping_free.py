"""Chooses agents to reserve for a starving job until it fits on them."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from master.jobs.fitting import Room, UnschedulableReason, count_fitting, unschedulable_reason
from master.jobs.policies import missing_share
from trimast.model.ids import AgentId, JobName
from trimast.model.job import JobInfo
from trimast.model.resources import NOTHING, Resources


@dataclass(frozen=True, slots=True)
class AgentReservation:
    """Agents that are reserved for one job. No other job starts instances on them."""

    job: JobName
    agent_ids: frozenset[AgentId]


def choose_agents_to_reserve(
    job: JobInfo, rooms: Iterable[Room], service_usage: Mapping[AgentId, Resources]
) -> frozenset[AgentId]:
    """Choose as few agents as possible, preferring those that are closest to having room.

    A gang needs room for all of its instances; any other job needs room for one.

    Args:
        service_usage: The resources that services use on each agent, which will not become free.

    Returns:
        The agents, or an empty set if all agents do not suffice or there is already room.
    """
    count = job.count if job.is_gang else 1
    able = {None, UnschedulableReason.BUSY} if job.is_gang else {UnschedulableReason.BUSY}
    found = [room for room in rooms if unschedulable_reason(job, room) in able]
    chosen: set[AgentId] = set()
    for room in sorted(found, key=lambda room: (missing_share(job, room), room.agent_id)):
        later = room.total - service_usage.get(room.agent_id, NOTHING)
        fits = count_fitting(job, later, min(count, job.max_per_agent or count))
        if fits:
            chosen.add(room.agent_id)
            count -= fits
        if count <= 0:
            return frozenset(chosen)
    return frozenset()

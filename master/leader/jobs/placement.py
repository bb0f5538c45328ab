"""Chooses agents for the instances of a job, and agents to reserve for a large job."""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from heapq import heapify, heappop, heappush
from typing import Final

from master.leader.jobs.feasibility import (
    Room,
    UnschedulableReason,
    count_fitting,
    unschedulable_reason,
)
from trimast.model.ids import AgentId, JobName
from trimast.model.jobs.choices import Strategy
from trimast.model.jobs.info import JobInfo
from trimast.model.ports import PortPicker, as_resources
from trimast.model.resources import NOTHING, Resources


class Placer:
    """Places instances and subtracts their resources from the rooms.

    The job is compared with each agent once, not once per instance.

    Args:
        rooms: The candidate agents. Nothing else may change them while the placer is in use.
    """

    def __init__(self, job: JobInfo, rooms: Iterable[Room], ports: PortPicker) -> None:
        self._job = job
        self._ports = ports
        self._fitting: list[tuple[Score, Room]] = []
        self._possible: set[AgentId] = set()
        """Agents that can run the job, now or later."""
        for room in rooms:
            reason = unschedulable_reason(job, room)
            if reason is None:
                self._fitting.append((score(job.strategy, room), room))
            if reason is None or not reason.is_permanent:
                self._possible.add(room.agent_id)
        heapify(self._fitting)

    def place(self, count: int) -> dict[AgentId, int]:
        """Choose agents for up to `count` instances.

        Returns:
            The number of instances for each chosen agent.
        """
        placed: dict[AgentId, int] = {}
        while count > 0 and self._fitting:
            _, room = heappop(self._fitting)
            # The best agent to pack stays the best until it is full.
            taken = self._fill(room, count) if self._job.strategy is Strategy.PACK else 1
            self._take(room, taken)
            placed[room.agent_id] = placed.get(room.agent_id, 0) + taken
            count -= taken
        return placed

    def place_again(self, avoid: Collection[AgentId]) -> AgentId | None:
        """Choose an agent for an instance that failed or was lost on the agents in `avoid`.

        Those agents are used only if no other agent could ever run the instance.
        """
        if self._possible.issubset(avoid):
            avoid = ()
        avoided: list[tuple[Score, Room]] = []
        found: AgentId | None = None
        while self._fitting and found is None:
            best = heappop(self._fitting)
            if best[1].agent_id in avoid:
                avoided.append(best)
            else:
                self._take(best[1], 1)
                found = best[1].agent_id
        for other in avoided:
            heappush(self._fitting, other)
        return found

    def _fill(self, room: Room, count: int) -> int:
        if self._job.max_per_agent is not None:
            count = min(count, self._job.max_per_agent - room.running)
        return count_fitting(self._job, room.free, count)

    def _take(self, room: Room, count: int) -> None:
        room.free -= self._job.template.resources.times(count)
        if self._job.ports:
            picked = self._ports.pick(room.agent.info, room.free, count * self._job.ports)
            room.free -= as_resources(picked)
            room.ports += picked
        room.running += count
        if unschedulable_reason(self._job, room) is None:
            heappush(self._fitting, (score(self._job.strategy, room), room))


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

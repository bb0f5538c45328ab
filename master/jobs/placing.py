"""Places instances of one job on the agents with room."""

from collections.abc import Collection, Iterable
from heapq import heapify, heappop, heappush

from master.jobs.fitting import Room, count_fitting, unschedulable_reason
from master.jobs.policies import Score, score
from trimast.model.ids import AgentId
from trimast.model.job import JobInfo
from trimast.model.job_choices import Strategy
from trimast.model.ports import PortPicker, as_resources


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

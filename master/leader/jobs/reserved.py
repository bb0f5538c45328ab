"""The resources and quotas that are set aside for jobs. `reservations.py` decides on them."""

from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field
from enum import Enum, auto

from master.registry.collections import drop_key
from trimast.model.ids import AgentId, JobName
from trimast.model.resources import NOTHING, Resources


class Purpose(Enum):
    STARVATION = auto()
    """Smaller instances have overtaken the job for a long time."""
    PREEMPTION = auto()
    """Other instances were stopped for the job."""
    REPLACEMENT = auto()
    """Instances of the service were stopped, and must be able to start again."""


@dataclass(slots=True)
class Reservation:
    """Room for some instances of a job, in its role's quota and optionally on agents.

    Attributes:
        each: The scalar resources of one instance.
        agents: The number of instances on each agent. It is empty if only the quota is reserved.
        replaces: The attempts that are being stopped, by instance number.
    """

    purpose: Purpose
    role: str
    each: Resources
    instances: int
    agents: Counter[AgentId]
    made_ms: int
    replaces: dict[int, int] = field(default_factory=dict)


@dataclass(slots=True)
class Reservations:
    """All reservations, oldest first. Where two compete, the older one is served first.

    Attributes:
        released: The agents on which reserved resources have become available to others.
        has_released: Whether any reservation has ended or shrunk.
    """

    by_job: dict[JobName, Reservation] = field(default_factory=dict)
    by_agent: dict[AgentId, dict[JobName, None]] = field(default_factory=dict)
    released: dict[AgentId, None] = field(default_factory=dict)
    has_released: bool = False

    def put(self, name: JobName, reservation: Reservation) -> None:
        self.drop(name)
        self.by_job[name] = reservation
        for agent_id in reservation.agents:
            self.by_agent.setdefault(agent_id, {})[name] = None

    def drop(self, name: JobName) -> None:
        reservation = self.by_job.pop(name, None)
        if reservation is not None:
            self.has_released = True
            for agent_id in reservation.agents:
                drop_key(self.by_agent, agent_id, name)
                self.released[agent_id] = None

    def consume(self, name: JobName, started: Mapping[AgentId, int]) -> None:
        """Shrink a job's reservation by the instances that it starts, there or elsewhere."""
        reservation = self.by_job.get(name)
        if reservation is None:
            return
        reservation.instances -= sum(started.values())
        if reservation.instances <= 0:
            self.drop(name)
            return
        left = list((reservation.agents - Counter(started)).elements())[: reservation.instances]
        before, reservation.agents = reservation.agents, Counter(left)
        self.has_released = True
        for agent_id in before - reservation.agents:
            self.released[agent_id] = None
            if agent_id not in reservation.agents:
                drop_key(self.by_agent, agent_id, name)

    def on(self, agent_id: AgentId, against: JobName | None = None) -> Resources:
        """Return the resources of an agent that this job, or any framework, must leave alone."""
        total = NOTHING
        for name in self.by_agent.get(agent_id, ()):
            if name == against:
                break
            total += self.by_job[name].each.times(self.by_job[name].agents[agent_id])
        return total

    def quota_against(self, against: JobName | None = None) -> Iterator[tuple[str, Resources]]:
        """Yield the roles and amounts that count against quotas for this job, or any framework."""
        for name, reservation in self.by_job.items():
            if name == against:
                break
            yield reservation.role, reservation.each.times(reservation.instances)

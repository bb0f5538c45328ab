"""Decides whether an agent can run an instance of a job. Used to place and to explain."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from enum import StrEnum

from master.registry.records import AgentRecord, AgentState
from trimast.model.container import Network
from trimast.model.ids import AgentId
from trimast.model.job import JobInfo
from trimast.model.ports import number_of_ports
from trimast.model.resources import Resources


class Misfit(StrEnum):
    """Why an agent cannot run an instance."""

    UNREACHABLE = "unreachable"
    DRAINING = "draining"
    CONSTRAINT = "constraint"
    """Its attributes do not match `constraints`."""
    NO_BRIDGE = "no_bridge"
    """It cannot give tasks an address of their own."""
    TOO_SMALL = "too_small"
    """It could not run the instance even if it were idle."""
    MAX_PER_AGENT = "max_per_agent"
    """It runs as many instances of the job as may run on one agent."""
    FAILING = "failing"
    """All instances of the job fail there."""
    KEPT_FREE = "kept_free"
    """For another job, which has waited for long."""
    BUSY = "busy"
    """It has too little free at the moment."""

    @property
    def is_permanent(self) -> bool:
        return self in {Misfit.CONSTRAINT, Misfit.NO_BRIDGE, Misfit.TOO_SMALL}


@dataclass(slots=True)
class Room:
    """The free resources of an agent, as a job sees them.

    Attributes:
        running: how many instances of the job in question it runs.
        is_failing: all instances of that job fail there.
        is_kept_free: for another job.
        is_connected: to the leader.
        can_bridge: tasks without an image can have an address of their own there. True if unknown.
        ports: that were picked for that job, and are not free any more.
    """

    agent: AgentRecord
    total: Resources
    free: Resources
    running: int = 0
    is_failing: bool = False
    is_kept_free: bool = False
    is_connected: bool = True
    can_bridge: bool = True
    ports: list[int] = field(default_factory=list)

    @property
    def agent_id(self) -> AgentId:
        return self.agent.agent_id


def most_free(rooms: Iterable[Room]) -> Mapping[str, int]:
    """The most that is free of each resource on any single agent, in thousandths."""
    most: dict[str, int] = {}
    for room in rooms:
        for name, milli in room.free.scalars:
            most[name] = max(milli, most.get(name, 0))
    return most


def fits_in(job: JobInfo, most: Mapping[str, int]) -> bool:
    """A quick check: False if no agent has enough free."""
    return all(most.get(name, 0) >= milli for name, milli in job.template.resources.scalars)


def misfit(job: JobInfo, room: Room) -> Misfit | None:
    """None if the agent can run one more instance."""
    agent = room.agent
    if not all(constraint.accepts(agent.info.attributes) for constraint in job.constraints):
        return Misfit.CONSTRAINT
    if not room.can_bridge and needs_bridge(job):
        return Misfit.NO_BRIDGE
    if not is_enough(job, room.total):
        return Misfit.TOO_SMALL
    if agent.state is not AgentState.ACTIVE or not room.is_connected:
        return Misfit.UNREACHABLE
    if agent.drain is not None:
        return Misfit.DRAINING
    if job.max_per_agent is not None and room.running >= job.max_per_agent:
        return Misfit.MAX_PER_AGENT
    if room.is_failing:
        return Misfit.FAILING
    if room.is_kept_free:
        return Misfit.KEPT_FREE
    return None if is_enough(job, room.free) else Misfit.BUSY


def needs_bridge(job: JobInfo) -> bool:
    """podman has a bridge of its own for images."""
    container = job.template.container
    return container is not None and container.network is Network.BRIDGE


def is_enough(job: JobInfo, resources: Resources) -> bool:
    """Whether these are enough for one instance."""
    has_ports = not job.ports or number_of_ports(resources) >= job.ports
    return has_ports and resources.covers(job.template.resources)


def number_fitting(job: JobInfo, resources: Resources, most: int) -> int:
    """For how many instances these are enough, up to `most`."""
    if job.ports:
        most = min(most, number_of_ports(resources) // job.ports)
    return resources.times_covered(job.template.resources, most)

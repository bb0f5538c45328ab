"""Decides whether an agent can run an instance of a job. Used to place and to explain."""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from enum import StrEnum

from master.registry.records import AgentRecord, AgentState
from trimast.model.container import Network
from trimast.model.ids import AgentId
from trimast.model.jobs.info import JobInfo
from trimast.model.ports import number_of_ports
from trimast.model.resources import Resources


class UnschedulableReason(StrEnum):
    """The reason why an agent cannot run an instance."""

    UNREACHABLE = "unreachable"
    DRAINING = "draining"
    CONSTRAINT = "constraint"
    """The agent's attributes do not match `constraints`."""
    NO_BRIDGE = "no_bridge"
    """The agent cannot give tasks their own IP address."""
    TOO_SMALL = "too_small"
    """The agent could not run the instance even if it were idle."""
    MAX_PER_AGENT = "max_per_agent"
    """The agent already runs `max_per_agent` instances of the job."""
    FAILING = "failing"
    """Every instance of the job fails on the agent."""
    RESERVED = "reserved"
    """The agent is reserved for another job that has waited a long time."""
    BUSY = "busy"
    """The agent lacks free resources at the moment."""

    @property
    def is_permanent(self) -> bool:
        return self in {
            UnschedulableReason.CONSTRAINT,
            UnschedulableReason.NO_BRIDGE,
            UnschedulableReason.TOO_SMALL,
        }


@dataclass(slots=True)
class Room:
    """The free resources of an agent from the point of view of one job.

    Attributes:
        running: The number of instances of the job on the agent.
        is_failing: Whether every instance of the job fails there.
        is_reserved: Whether the agent is reserved for another job.
        is_connected: Whether the agent is connected to the leader.
        can_bridge: Whether tasks without an image can have their own address. True if unknown.
        ports: The ports that were picked for the job and are no longer free.
    """

    agent: AgentRecord
    total: Resources
    free: Resources
    running: int = 0
    is_failing: bool = False
    is_reserved: bool = False
    is_connected: bool = True
    can_bridge: bool = True
    ports: list[int] = field(default_factory=list)

    @property
    def agent_id(self) -> AgentId:
        return self.agent.agent_id


def most_free(rooms: Iterable[Room]) -> Mapping[str, int]:
    """Return the largest free amount of each resource on any one agent, in thousandths."""
    largest: dict[str, int] = {}
    for room in rooms:
        for name, milli in room.free.scalars:
            largest[name] = max(milli, largest.get(name, 0))
    return largest


def fits_in(job: JobInfo, largest_free: Mapping[str, int]) -> bool:
    """Return False if no agent can have enough free resources. This is a quick precheck."""
    return all(largest_free.get(name, 0) >= milli for name, milli in job.template.resources.scalars)


def unschedulable_reason(job: JobInfo, room: Room) -> UnschedulableReason | None:
    """Return the reason why the agent cannot run another instance, or None if it can."""
    agent = room.agent
    if not all(constraint.accepts(agent.info.attributes) for constraint in job.constraints):
        return UnschedulableReason.CONSTRAINT
    if not room.can_bridge and needs_bridge(job):
        return UnschedulableReason.NO_BRIDGE
    if not is_enough(job, room.total):
        return UnschedulableReason.TOO_SMALL
    if agent.state is not AgentState.ACTIVE or not room.is_connected:
        return UnschedulableReason.UNREACHABLE
    if agent.drain is not None:
        return UnschedulableReason.DRAINING
    if job.max_per_agent is not None and room.running >= job.max_per_agent:
        return UnschedulableReason.MAX_PER_AGENT
    if room.is_failing:
        return UnschedulableReason.FAILING
    if room.is_reserved:
        return UnschedulableReason.RESERVED
    return None if is_enough(job, room.free) else UnschedulableReason.BUSY


def needs_bridge(job: JobInfo) -> bool:
    """Return whether the job needs the agent's bridge. Images use podman's own bridge."""
    container = job.template.container
    return container is not None and container.network is Network.BRIDGE


def is_enough(job: JobInfo, resources: Resources) -> bool:
    """Return whether the resources suffice for one instance."""
    has_ports = not job.ports or number_of_ports(resources) >= job.ports
    return has_ports and resources.covers(job.template.resources)


def count_fitting(job: JobInfo, resources: Resources, limit: int) -> int:
    """Return how many instances fit into the resources, up to `limit`."""
    if job.ports:
        limit = min(limit, number_of_ports(resources) // job.ports)
    return resources.times_covered(job.template.resources, limit)

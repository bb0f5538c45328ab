"""The state of an agent as listings, `trimast status` and the metrics show it."""

from collections.abc import Mapping
from typing import Final, NamedTuple

from trimast.master.leader.liveness.availability import (
    REGISTERING,
    REJECTED,
    Unavailability,
    find_main_condition,
    find_unavailability,
)
from trimast.master.leader.liveness.states import Condition
from trimast.master.leader.state import LeaderState
from trimast.master.registry.cluster.agent_lifecycle import AgentPhase
from trimast.master.registry.records import AgentRecord
from trimast.model.disk_use import advise_on_disk, format_disk_use
from trimast.model.ids import AgentId


class _Names(NamedTuple):
    """The names of a phase in listings, and in the metric `trimast_master_agents`."""

    listing: str
    metric: str


_NAMES: Final[Mapping[AgentPhase, _Names]] = {
    AgentPhase.ACTIVE: _Names("active", "active"),
    AgentPhase.DRAINING: _Names("draining", "active"),
    AgentPhase.STOPPING: _Names("stopping", "stopping"),
    AgentPhase.STOPPED: _Names("stopped", "stopped"),
    AgentPhase.UNREACHABLE: _Names("unreachable", "unreachable"),
    AgentPhase.REPLACED: _Names("unreachable", "replaced"),
    AgentPhase.STRANDED: _Names("unreachable", "stranded"),
    AgentPhase.RETIRED: _Names("unreachable", "retired"),
    AgentPhase.GONE: _Names("unreachable", "gone"),
}
"""The names of releases 1.x, on which scripts and alerts rely. A condition is listed by value."""
_DISCONNECTED: Final = "disconnected"
_KNOWN_TO_LEADER: Final = (_DISCONNECTED, REGISTERING.name, *map(str, Condition))

LISTED_STATES: Final = tuple(
    sorted({*_KNOWN_TO_LEADER, *(names.listing for names in _NAMES.values())})
)
METRIC_STATES: Final = tuple(sorted({REJECTED.name, *(names.metric for names in _NAMES.values())}))


class AgentHealth(NamedTuple):
    """The fields of `AgentRow` and `MissingAgent` that say whether an agent works."""

    state: str
    problem: str = ""
    remedy: str = ""
    stall: str = ""


def listed_state(agent: AgentRecord, leader: LeaderState | None) -> str:
    """Return one of `LISTED_STATES`. A follower, which passes None, knows only the phase."""
    if leader is not None:
        status = leader.agents.status(agent.agent_id)
        if condition := find_main_condition(status):
            return condition.value
        if agent.is_reachable and not status.is_registered:
            return _DISCONNECTED
        if agent.is_reachable and not status.takes_orders:
            return REGISTERING.name
    return _NAMES[agent.phase].listing


def metric_state(agent: AgentRecord, unavailability: Unavailability | None) -> str:
    """Return one of `METRIC_STATES`."""
    # After the agent timeout, the alerts about unreachable agents must count it.
    if _is_rejection(unavailability) and agent.is_reachable:
        return REJECTED.name
    return _NAMES[agent.phase].metric


def is_rejected(agent: AgentRecord, leader: LeaderState | None) -> bool:
    """Return whether the leader has rejected an agent that no operator has removed."""
    if leader is None or agent.is_removed:
        return False
    return _is_rejection(find_unavailability(agent, leader.agents.status(agent.agent_id)))


def _is_rejection(unavailability: Unavailability | None) -> bool:
    return unavailability is not None and unavailability.name == REJECTED.name


def describe_health(agent: AgentRecord, leader: LeaderState | None) -> AgentHealth:
    """Return the state of an agent, with a problem and its remedy if the leader knows more."""
    state = listed_state(agent, leader)
    if agent.phase is AgentPhase.STRANDED and state == _NAMES[agent.phase].listing:
        return AgentHealth(
            state,
            f"replaced by agent {agent.successor_id}, which lacks its results, volumes or tasks",
            f"start its machine; to give them up: trimast agent remove {agent.agent_id}",
        )
    if leader is None:
        return AgentHealth(state)
    status = leader.agents.status(agent.agent_id)
    stall = status.conditions.get(Condition.STALLED, "")
    unavailability = find_unavailability(agent, status)
    if unavailability is None or unavailability.remedy is None:
        return AgentHealth(state, stall=stall)
    problem = unavailability.description
    if detail := _find_detail(leader, agent.agent_id):
        problem += f": {detail}"
    remedy = unavailability.remedy.format(agent_id=agent.agent_id, incarnation=agent.incarnation.id)
    if unavailability.name == Condition.SHORT_OF_SPACE:
        disk = leader.agents.link_of[agent.agent_id].machine.disk
        remedy = advise_on_disk(agent.agent_id, () if disk is None else disk.users)
    return AgentHealth(state, problem, remedy, stall)


def _find_detail(leader: LeaderState, agent_id: AgentId) -> str | None:
    status = leader.agents.status(agent_id)
    condition = find_main_condition(status)
    if condition is Condition.SHORT_OF_SPACE:  # The agent reports these figures separately.
        disk = leader.agents.link_of[agent_id].machine.disk
        return None if disk is None else format_disk_use(disk.users)
    if condition is not None:
        return status.conditions[condition]
    if status.move is not None:
        return f"its disk has appeared at {status.move.address}"
    if status.rejection is not None:
        return status.rejection.detail
    return None

"""The brake against mass loss: it limits how fast the leader gives up on agents with tasks.

Giving up means replacing the instances of jobs, and telling frameworks that their tasks are
unreachable. If most agents are unresponsive at once, the cause is more likely the network or the
masters, and their tasks still run. In a small cluster, however, losing most machines is
an ordinary event. Source: the node eviction limits of Kubernetes.
"""

from typing import Final, Protocol

from trimast.master.leader.effects import LeaderEffect, LogBrake
from trimast.master.leader.jobs.memory.stops import LostAgents
from trimast.master.leader.presence import AgentPresence
from trimast.master.registry.jobs.reports import is_awaited
from trimast.master.registry.state import RegistryState
from trimast.model.ids import JOBS, AgentId

MASS_LOSS_MIN: Final = 10
"""The fewest unresponsive agents that suggest a partition."""
BURST_MIN: Final = 20
BURST_PERCENT: Final = 2
RATE_MIN: Final = 2
RATE_PERMILLE: Final = 5
"""The leader gives up on 2 % of the agents at once, and then on 0.5 % each second."""
REPORTED_AFTER_MS: Final = 5_000
"""Every failover engages the brake for a moment. Operators learn of it only if it lasts longer."""
RECOVERY_MS: Final = 10_000
"""Agents that have failed together do not recover in the same instant. The last ones get this much
time after the first ones have released the brake."""


class BrakeMemory(Protocol):
    """The part of the scheduler's memory that the brake reads."""

    lost: LostAgents


class BrakeContext(Protocol):
    """The parts of the leader that decide whether it may give up on an agent."""

    registry: RegistryState
    agents: AgentPresence

    def listening_ms(self, now_ms: int) -> int: ...

    @property
    def jobs(self) -> BrakeMemory: ...


def is_suspect(registry: RegistryState, agent_id: AgentId) -> bool:
    """Return whether an agent's silence is unexplained, and threatens work that could be given up.

    Any other agent may never return, and would keep the brake engaged forever.
    """
    agent = registry.agents.get(agent_id)
    if agent is None or not agent.rules.may_be_partitioned:
        return False
    for task in registry.tasks_of_agent(agent_id):
        if not is_awaited(registry, task):
            continue
        if task.framework_id != JOBS:
            if agent.is_reachable:
                return True
        elif registry.jobs.records[task.instance_id.job].info.policy.lost_after_ms is not None:
            return True
    return False


def count_unresponsive(state: BrakeContext) -> int:
    """Return the number of missing or stalled agents that are suspects."""
    lost = state.jobs.lost.since_ms
    unsuspected = state.jobs.lost.unsuspected
    confirmed = sum(
        1
        for agent_id in state.agents.confirmed_lost
        if agent_id in lost and agent_id not in unsuspected
    )
    return len(lost) - len(unsuspected) - confirmed


def is_engaged(state: BrakeContext) -> bool:
    """Return whether the leader must not replace the work of unresponsive agents."""
    if not _are_most_unresponsive(state):
        return False
    # Giving up gains nothing while the work has nowhere else to go.
    has_no_alternative = not state.agents.working_count and not state.registry.pools
    return has_no_alternative or count_unresponsive(state) >= MASS_LOSS_MIN


def _are_most_unresponsive(state: BrakeContext) -> bool:
    return count_unresponsive(state) > state.agents.working_count


def holds_marking(state: BrakeContext) -> bool:
    """Return whether no further agent with tasks may be marked unreachable."""
    return len(state.agents.lost_at_ms) >= MASS_LOSS_MIN and is_engaged(state)


def holds_agent(state: BrakeContext, agent_id: AgentId) -> bool:
    """Return whether this agent stays merely disconnected for as long as the brake is engaged."""
    is_busy = agent_id in state.agents.lost_at_ms and state.registry.number_holding_on(agent_id) > 0
    return is_busy and holds_marking(state)


def holds_stalled(state: BrakeContext, agent_id: AgentId, now_ms: int) -> bool:
    """Return whether the agent is stalled, and keeps its work because the others are no better.

    This also applies to small clusters, since a stalled agent is known to have its tasks. It
    continues while the agent reconnects.
    """
    agents = state.agents
    if agent_id not in agents.announced_stalls or agent_id in agents.confirmed_lost:
        return False
    return state.listening_ms(now_ms) < agents.stalls_held_until_ms


def extend_stall_hold(state: BrakeContext, now_ms: int) -> None:
    """Keep `holds_stalled` true while most agents do not work. Call this on every tick."""
    if _is_stall_common(state):
        state.agents.stalls_held_until_ms = state.listening_ms(now_ms) + RECOVERY_MS


def _is_stall_common(state: BrakeContext) -> bool:
    if not state.agents.stalled:
        return False
    return _are_most_unresponsive(state) or not state.agents.working_count


def update_hold(state: BrakeContext, now_ms: int) -> bool:
    """Note that a hold has begun or ended, and return whether it has. Call this on every tick."""
    agents = state.agents
    is_continued = agents.is_held and agents.braking_since_ms is not None
    is_held = agents.is_brake_reported or is_continued or _is_stall_common(state)
    if is_held == agents.is_held:
        return False
    agents.is_held = is_held
    agents.recovered_by_ms = state.listening_ms(now_ms) + RECOVERY_MS
    return True


def report_change(state: BrakeContext, now_ms: int) -> list[LeaderEffect]:
    """Update what operators see of the brake, and log a change."""
    agents = state.agents
    listening_ms = state.listening_ms(now_ms)
    if not is_engaged(state):
        agents.braking_since_ms = None
    elif agents.braking_since_ms is None:
        agents.braking_since_ms = listening_ms
    since_ms = agents.braking_since_ms
    is_reported = since_ms is not None and listening_ms - since_ms >= REPORTED_AFTER_MS
    # A hold that a former leader has begun continues before this leader reports it.
    if is_reported or (agents.is_held and since_ms is not None):
        agents.grace_until_ms = max(agents.grace_until_ms, listening_ms + RECOVERY_MS)
    if is_reported == agents.is_brake_reported:
        return []
    agents.is_brake_reported = is_reported
    return [LogBrake(is_reported, count_unresponsive(state), agents.working_count)]


def try_to_give_up(state: BrakeContext, agent_id: AgentId, now_ms: int) -> bool:
    """Return whether the rate limit lets the leader give up on an agent. Each agent counts once."""
    agents = state.agents
    size = len(state.registry.agents)
    if agent_id in agents.past_brake or agent_id in agents.confirmed_lost:
        return True
    gap_ms = max(1, 1000 // max(RATE_MIN, size * RATE_PERMILLE // 1000))
    burst = max(BURST_MIN, size * BURST_PERCENT // 100)
    # A token bucket, kept as the time of the next token. It saves up at most `burst` tokens.
    next_ms = max(agents.next_give_up_ms, now_ms - (burst - 1) * gap_ms)
    if next_ms > now_ms:
        return False
    agents.next_give_up_ms = next_ms + gap_ms
    agents.past_brake.add(agent_id)
    return True


def release(state: BrakeContext, now_ms: int) -> list[LeaderEffect]:
    """Give up on all agents that are missing now, because an operator has confirmed their loss."""
    agents = state.agents
    agents.confirmed_lost |= agents.lost_at_ms.keys() | state.jobs.lost.since_ms.keys()
    agents.awaited.clear()
    agents.is_held = False
    agents.recovered_by_ms = None
    agents.grace_until_ms = state.listening_ms(now_ms)
    agents.unrecorded = dict.fromkeys([*agents.unrecorded, *sorted(agents.confirmed_lost)], 0)
    return report_change(state, now_ms)

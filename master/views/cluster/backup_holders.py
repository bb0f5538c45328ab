"""Chooses the agents that keep the newest backups."""

from collections.abc import Collection, Generator
from heapq import heappush, heappushpop
from typing import Final

from trimast.master.leader.state import LeaderState
from trimast.master.registry.cluster.agent_lifecycle import AgentPhase
from trimast.master.registry.records import AgentRecord
from trimast.master.views.cluster.agent_health import listed_state
from trimast.model.ids import AgentId

CANDIDATES_MAX: Final = 10


def rank_holders(
    state: LeaderState, master_hosts: Collection[str], failed: Collection[str]
) -> Generator[None, None, list[AgentRecord]]:
    """Return the best candidates, best first. This yields between steps.

    Args:
        failed: The agents that have not taken an earlier backup, which must not crowd out others.
    """
    registry = state.registry
    present = registry.access.backup_holders
    holder_ids = set() if present is None else {holder.agent_id for holder in present.agents}
    best: list[tuple[tuple[bool, ...], AgentId]] = []
    seen_hosts: set[str] = set()
    for agent_id in list(registry.agents):
        yield
        agent = registry.agents.get(agent_id)
        if agent is None or not _can_hold(state, agent):
            continue
        host = agent.info.hostname
        merits = (
            agent_id not in failed,
            host not in master_hosts,
            host not in seen_hosts,
            agent_id in holder_ids,  # Each change of the holders is sent to all agents.
        )
        seen_hosts.add(host)
        if len(best) < CANDIDATES_MAX:
            heappush(best, (merits, agent_id))
        else:
            heappushpop(best, (merits, agent_id))
    ranked = (registry.agents.get(agent_id) for _, agent_id in sorted(best, reverse=True))
    return [agent for agent in ranked if agent is not None]


def _can_hold(state: LeaderState, agent: AgentRecord) -> bool:
    if agent.agent_id in state.registry.pool_machines or not agent.info.http_port:
        return False
    is_revoked = state.registry.access.key_of_agent(agent.agent_id) == ""
    return not is_revoked and listed_state(agent, state) == AgentPhase.ACTIVE

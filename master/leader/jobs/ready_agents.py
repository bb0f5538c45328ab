"""Follows which agents are ready for tasks."""

from trimast.master.leader.agents.usable_resources import usable_total
from trimast.master.leader.jobs.memory.agent_index import Capacity
from trimast.master.leader.state import LeaderState
from trimast.model.ids import AgentId
from trimast.model.resources import NOTHING


def update_usage_outside(state: LeaderState, agent_id: AgentId) -> None:
    """Keep tasks on an agent that takes no new ones from counting against free resources."""
    if not state.allocator.order.has_guarantees:
        return  # Only guarantees depend on this usage. `apply_role_changes` catches up.
    account = state.ledger.accounts.get(agent_id)
    if account is None or account.lost is not None or agent_id in state.allocator.agents:
        state.allocator.order.set_outside(agent_id, NOTHING)
    else:
        state.allocator.order.set_outside(agent_id, account.used)


def update_agent_index(state: LeaderState) -> None:
    """Bring the scheduler's index up to date with the agents that are ready for tasks."""
    for changed in (state.allocator.changed, state.ledger.resized):
        for agent_id in changed:
            state.jobs.backlog.is_cluster_changed = True
            update_usage_outside(state, agent_id)
            link = state.agents.link_of.get(agent_id)
            agent = state.registry.agents.get(agent_id)
            if link is None or agent is None or agent_id not in state.allocator.agents:
                state.jobs.agents.remove(agent_id)
            else:
                capacity = Capacity(
                    usable_total(state, agent_id), link.can_bridge, link.volume_roots
                )
                state.jobs.agents.add(agent_id, capacity, agent.info.attributes)
        changed.clear()

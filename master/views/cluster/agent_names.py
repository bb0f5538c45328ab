"""The address and the name of an agent, for records that can outlive it."""

from trimast.master.registry.state import RegistryState
from trimast.model.ids import AgentId


def hostname_of(registry: RegistryState, agent_id: AgentId) -> str:
    """Return the address that an agent advertises, or "" if the agent was removed."""
    agent = registry.agents.get(agent_id)
    if agent is None:
        return ""
    return agent.info.hostname


def agent_name_of(registry: RegistryState, agent_id: AgentId) -> str:
    """Return the name to display for an agent, which need not resolve, or "" if it was removed."""
    agent = registry.agents.get(agent_id)
    if agent is None:
        return ""
    return agent.name

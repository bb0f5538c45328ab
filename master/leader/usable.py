"""Leaves broken GPUs out of an agent's resources.

The ledger and the registry go on counting them: they are part of the agent, may be reserved, and
may work again.
"""

from master.leader.state import LeaderState
from trimast.model.ids import AgentId
from trimast.model.resource_kind import kind_of
from trimast.model.resources import Resources


def usable_free(state: LeaderState, agent_id: AgentId) -> Resources:
    """What new tasks can have. A broken GPU that a task still has is not free anyway."""
    free, link = state.ledger.accounts[agent_id].free, state.agents.link_of.get(agent_id)
    if link is None or not link.broken_gpus:
        return free
    tasks = (task for task in state.registry.tasks_of_agent(agent_id) if task.holds_resources)
    taken = {gpu for task in tasks for gpu in task.gpus.split(",")}
    return _less_gpus(free, sum(each.gpu not in taken for each in link.broken_gpus))


def usable_total(state: LeaderState, agent_id: AgentId) -> Resources:
    """What new tasks could have if the agent were idle."""
    total, link = state.ledger.accounts[agent_id].total, state.agents.link_of.get(agent_id)
    if link is None or not link.broken_gpus:
        return total
    return _less_gpus(total, len(link.broken_gpus))


def _less_gpus(resources: Resources, number: int) -> Resources:
    """Unreserved ones go first, since their name is the first."""
    left, less = number * 1_000, dict[str, int]()
    for name, milli in resources.scalars:
        if left and kind_of(name).name == "gpus":
            less[name] = min(left, milli)
            left -= less[name]
    return resources - Resources.of(less)

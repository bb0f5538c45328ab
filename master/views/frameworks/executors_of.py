"""Finds the executors of a framework on each agent, for its offers."""

from collections.abc import Iterable, Mapping

from trimast.master.registry.records import AgentExecutorKey
from trimast.model.ids import AgentId, ExecutorId, FrameworkId

ExecutorIds = Mapping[AgentId, list[ExecutorId]]


def executors_of(framework_id: FrameworkId, live: Iterable[AgentExecutorKey]) -> ExecutorIds:
    """Return a framework's executor ids by agent.

    Args:
        live: The executors of all frameworks, without duplicates.
    """
    found: dict[AgentId, list[ExecutorId]] = {}
    for agent_id, owner, executor_id in live:
        if owner == framework_id:
            found.setdefault(agent_id, []).append(executor_id)
    return found

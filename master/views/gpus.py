"""Formats the GPU assignments and broken GPUs that agents have reported."""

from master.registry.records import AgentRecord
from master.registry.state import RegistryState


def gpus_in_use(registry: RegistryState, agent: AgentRecord) -> str:
    """Return the GPUs in use in numerical order, such as `0: train.0, 1: train.1`."""
    if not agent.info.resources.scalar_milli("gpus"):
        return ""  # Most agents have no GPUs, so skip scanning their tasks.
    tasks = registry.tasks_of_agent(agent.agent_id)
    found = [
        (gpu, task.info.task_id)
        for task in tasks
        if not task.state.is_terminal
        for gpu in filter(None, task.gpus.split(","))
    ]
    found.sort(key=lambda pair: (len(pair[0]), pair))
    return ", ".join(f"{gpu}: {task_id}" for gpu, task_id in found)


def broken_gpus(agent: AgentRecord) -> str:
    """Return the broken GPUs with their reasons, such as `1: it has disappeared`."""
    return "; ".join(f"{each.gpu}: {each.why}" for each in agent.broken_gpus)

"""Adds the environment variables of Mesos that depend on the role and network of a task."""

from agent.isolation.gpus import gpu_variables, hiding_variables
from agent.state import AgentState
from trimast.model.container import Network
from trimast.model.task import TaskInfo, network_of

Environment = tuple[tuple[str, str], ...]


def task_environment(
    state: AgentState, info: TaskInfo, role: str, gpus: tuple[str, ...] = ()
) -> Environment:
    """Return a task's environment. Its own variables take precedence, except for GPU variables.

    Args:
        info: A task without a custom executor.
        role: The role to which its resources were offered, or "" if unknown.
    """
    variables: list[tuple[str, str]] = []
    if role:
        variables.append(("MESOS_ALLOCATION_ROLE", role))
    # As in Mesos, only for tasks of groups. Without the host's network a task has no address.
    is_of_group = info.executor is not None
    if is_of_group and network_of(info) is Network.HOST and state.address:
        variables.append(("MESOS_CONTAINER_IP", state.address))
    return (
        *variables,
        *info.command.environment,
        *gpu_variables(gpus),
        *hiding_variables(state, info),
    )

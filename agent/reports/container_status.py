"""The container id, pid and address of running tasks, for reports about them."""

from agent.container_names import container_id
from agent.held.executor import Executor
from agent.held.task import Task
from agent.state import AgentState
from trimast.model.container_status import ContainerStatus


def status_of_task(state: AgentState, task: Task) -> ContainerStatus:
    address = task.address if task.metadata.has_own_network else state.address
    return ContainerStatus(container_id(task.key, task.fence), task.pid, address)


def status_of_executor(state: AgentState, executor: Executor) -> ContainerStatus:
    """Return the container status of an executor, which its tasks share."""
    name = container_id(executor.key.process_key, executor.fence)
    return ContainerStatus(name, executor.pid, state.address)

"""A task as its framework describes it."""

from typing import Final

from trimast.model.checks import Check, HealthCheck
from trimast.model.command import CommandInfo
from trimast.model.container import ContainerInfo, Network
from trimast.model.discovery import DiscoveryInfo
from trimast.model.executor import ExecutorInfo
from trimast.model.ids import AgentId, TaskId
from trimast.model.resources import Resources
from trimast.model.value import Value

Limits = tuple[tuple[str, int | None], ...]
"""Limits of cpus and mem, sorted by name: thousandths, or None for unlimited."""

__all__ = ["NO_COMMAND", "CommandInfo", "TaskInfo"]

NO_COMMAND: Final = CommandInfo("")
"""The command of a task that a custom executor runs."""


class TaskInfo(Value):
    """A task as its framework describes it.

    Attributes:
        limits: how much more than `resources` it may use; see `Limits`.
        command: `NO_COMMAND` if it has a custom executor.
        kill_grace_ms: from SIGTERM to SIGKILL; None is the agent's default.
        max_completion_ms: time limit from its start, after which it fails; None is unlimited.
        labels, data, discovery: stored for the framework and not interpreted.
    """

    task_id: TaskId
    name: str
    agent_id: AgentId
    resources: Resources
    command: CommandInfo
    kill_grace_ms: int | None = None
    labels: tuple[tuple[str, str], ...] = ()
    data: bytes = b""
    limits: Limits = ()
    container: ContainerInfo | None = None
    executor: ExecutorInfo | None = None
    check: Check | None = None
    health_check: HealthCheck | None = None
    max_completion_ms: int | None = None
    discovery: DiscoveryInfo | None = None


def network_of(task: TaskInfo) -> Network:
    container = task.container
    if container is None:
        return Network.HOST
    return container.network if container.image is None else container.image.network

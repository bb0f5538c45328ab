"""Tasks and executors as their framework describes them."""

from enum import StrEnum
from typing import Final

from msgspec.structs import replace

from trimast.model.checks import Check, HealthCheck, ProbeKind
from trimast.model.command import CommandInfo
from trimast.model.container import ContainerInfo, Network
from trimast.model.ids import AgentId, ExecutorId, FrameworkId, TaskId
from trimast.model.ports import as_resources
from trimast.model.resource_kind import plain
from trimast.model.resources import NOTHING, Resources
from trimast.model.value import Value


class Visibility(StrEnum):
    """The scope of discovery information, named as in `mesos.v1.DiscoveryInfo.Visibility`."""

    FRAMEWORK = "framework"
    CLUSTER = "cluster"
    EXTERNAL = "external"


class NamedPort(Value):
    """A port for service discovery.

    Attributes:
        protocol: For example "tcp".
        visibility: None to use the visibility of the task.
    """

    number: int
    name: str = ""
    protocol: str = ""
    visibility: Visibility | None = None
    labels: tuple[tuple[str, str], ...] = ()


class DiscoveryInfo(Value):
    visibility: Visibility
    name: str = ""
    environment: str = ""
    location: str = ""
    version: str = ""
    ports: tuple[NamedPort, ...] = ()
    labels: tuple[tuple[str, str], ...] = ()


class ExecutorKind(StrEnum):
    """The kind of an executor, named as in `mesos.v1.ExecutorInfo.Type`."""

    CUSTOM = "custom"
    """A program of the framework that uses the executor API."""
    DEFAULT = "default"
    """Built into the agent: runs groups of tasks."""


class ExecutorInfo(Value):
    """An executor as its framework describes it.

    Attributes:
        command: starts it; None for the built-in executor.
        resources: The executor's own resources, reserved once for all of its tasks.
        framework_id: The id that the framework has sent, which may be missing.
        shutdown_grace_ms: The time from SHUTDOWN to SIGKILL; None is the agent's default.
        labels, data, source, discovery: stored for the framework and not interpreted.
    """

    executor_id: ExecutorId
    kind: ExecutorKind = ExecutorKind.CUSTOM
    command: CommandInfo | None = None
    resources: Resources = NOTHING
    name: str = ""
    framework_id: FrameworkId | None = None
    shutdown_grace_ms: int | None = None
    labels: tuple[tuple[str, str], ...] = ()
    data: bytes = b""
    source: str = ""
    discovery: DiscoveryInfo | None = None

    def is_same_as(self, other: ExecutorInfo) -> bool:
        """Return whether both describe the same executor, ignoring the descriptive fields."""
        ignored = {"framework_id": None, "source": "", "discovery": None}
        return replace(self, **ignored) == replace(other, **ignored)


LIMITED_RESOURCES: Final = ("cpus", "mem")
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
        kill_grace_ms: The time from SIGTERM to SIGKILL; None is the agent's default.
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


def has_image(task: TaskInfo) -> bool:
    return task.container is not None and task.container.image is not None


def image_name_of(task: TaskInfo) -> str:
    """Return the image of a task as its user has named it, or "" if it has none."""
    if task.container is None or task.container.image is None:
        return ""
    return task.container.image.name


def network_of(task: TaskInfo) -> Network:
    container = task.container
    if container is None:
        return Network.HOST
    if container.image is None:
        return container.network
    return container.image.network


# The rules below reject invalid combinations of task settings. They apply to new launches only:
# entries in the log have passed the rules of the release that wrote them.


def validate_task_settings(task: TaskInfo) -> str | None:
    """Return an error if the task's settings conflict with each other, or None."""
    health = None if task.health_check is None else task.health_check.check
    checks = [check for check in (task.check, health) if check is not None]
    if network_of(task) is Network.NONE and any(
        check.probe.kind is not ProbeKind.COMMAND for check in checks
    ):
        return "Task in a network of its own cannot be checked by HTTP or TCP from outside of it"
    return _validate_ports(task)


def _validate_ports(task: TaskInfo) -> str | None:
    """Return an error unless the task maps only host ports that it has as resources."""
    mappings = () if task.container is None else task.container.port_mappings
    if not mappings:
        return None
    if network_of(task) is not Network.BRIDGE:
        return "Task's port mappings need the network 'bridge'"
    resources = plain(task.resources)
    for mapping in mappings:
        if not resources.covers(as_resources([mapping.host_port])):
            return f"Task maps port {mapping.host_port}, which is not among the ports it asks for"
    if len({(mapping.host_port, mapping.protocol) for mapping in mappings}) < len(mappings):
        return "Task maps a port of the machine twice"
    return None

"""An executor: a framework's program that runs tasks on an agent."""

from enum import StrEnum

from msgspec.structs import replace

from trimast.model.command import CommandInfo
from trimast.model.discovery import DiscoveryInfo
from trimast.model.ids import ExecutorId, FrameworkId
from trimast.model.resources import NOTHING, Resources
from trimast.model.value import Value


class ExecutorKind(StrEnum):
    """Named as in `mesos.v1.ExecutorInfo.Type`."""

    CUSTOM = "custom"
    """A program of the framework that uses the executor API."""
    DEFAULT = "default"
    """Built into the agent: runs groups of tasks."""


class ExecutorInfo(Value):
    """An executor as its framework describes it.

    Attributes:
        command: starts it; None for the built-in executor.
        resources: for the executor itself, reserved once for all of its tasks.
        framework_id: as sent by the framework; may be missing.
        shutdown_grace_ms: from SHUTDOWN to kill -9; None is the agent's default.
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

    def is_same_as(self, other: "ExecutorInfo") -> bool:
        """Return whether both describe the same executor, ignoring the descriptive fields."""
        ignored = {"framework_id": None, "source": "", "discovery": None}
        return replace(self, **ignored) == replace(other, **ignored)

"""Messages between an agent and its executors."""

from dataclasses import dataclass

from trimast.agent.core.executors.executor import ExecutorMetadata
from trimast.model.checks import CheckResult
from trimast.model.ids import FrameworkId, TaskId
from trimast.model.resources import Resources
from trimast.model.status_update import StatusReason
from trimast.model.task import TaskInfo
from trimast.model.task_lifecycle import TaskState


@dataclass(frozen=True, slots=True)
class ExecutorStatus:
    """A task status that an executor reports.

    Attributes:
        uuid: 16 bytes chosen by the executor. A resent status has the same uuid.
        ip_address: The task's IP address, if the executor assigned one.
    """

    task_id: TaskId
    state: TaskState
    uuid: bytes
    reason: StatusReason | None = None
    message: str = ""
    healthy: bool | None = None
    data: bytes = b""
    labels: tuple[tuple[str, str], ...] = ()
    timestamp_ms: int = 0
    check: CheckResult | None = None
    limitation: Resources | None = None
    ip_address: str = ""


@dataclass(frozen=True, slots=True)
class Subscribed:
    """The first message of a stream.

    Attributes:
        fence: The executor's fence, from which its container id is derived.
    """

    framework_id: FrameworkId
    metadata: ExecutorMetadata
    fence: int


@dataclass(frozen=True, slots=True)
class Launch:
    task: TaskInfo


@dataclass(frozen=True, slots=True)
class LaunchGroup:
    """A group of tasks, of which the executor must start all or none."""

    tasks: tuple[TaskInfo, ...]


@dataclass(frozen=True, slots=True)
class EndTask:
    """A request to kill a task.

    Attributes:
        grace_ms: The grace period, or None to use the task's own.
    """

    task_id: TaskId
    grace_ms: int | None


@dataclass(frozen=True, slots=True)
class Acknowledged:
    task_id: TaskId
    uuid: bytes


@dataclass(frozen=True, slots=True)
class FrameworkMessage:
    data: bytes


@dataclass(frozen=True, slots=True)
class Shutdown:
    """A request that the executor kill its tasks and then exit."""


ExecutorMessage = (
    Subscribed | Launch | LaunchGroup | EndTask | Acknowledged | FrameworkMessage | Shutdown
)

"""Messages between an agent and its executors."""

from dataclasses import dataclass

from agent.held.executor import ExecutorMetadata
from trimast.model.checks import CheckResult
from trimast.model.ids import FrameworkId, TaskId
from trimast.model.resources import Resources
from trimast.model.status_update import StatusReason
from trimast.model.task import TaskInfo
from trimast.model.task_lifecycle import TaskState


@dataclass(frozen=True, slots=True)
class ExecutorStatus:
    """
    Attributes:
        uuid: 16 bytes, chosen by the executor. A repeated status has the same.
        ip_address: of the task, if the executor has given it one.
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
        fence: of the executor, for its container id.
    """

    framework_id: FrameworkId
    metadata: ExecutorMetadata
    fence: int


@dataclass(frozen=True, slots=True)
class Launch:
    task: TaskInfo


@dataclass(frozen=True, slots=True)
class LaunchGroup:
    """The executor must start all of them or none."""

    tasks: tuple[TaskInfo, ...]


@dataclass(frozen=True, slots=True)
class EndTask:
    """
    Attributes:
        grace_ms: None for the task's own.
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
    """The executor must end its tasks, then exit."""


ExecutorMessage = (
    Subscribed | Launch | LaunchGroup | EndTask | Acknowledged | FrameworkMessage | Shutdown
)

"""Messages between an agent and its executors."""

from msgspec import Struct

from trimast.agent.core.executors.executor import ExecutorMetadata
from trimast.model.checks import CheckResult
from trimast.model.ids import FrameworkId, TaskId
from trimast.model.resources import Resources
from trimast.model.status_update import StatusReason
from trimast.model.task import TaskInfo
from trimast.model.task_lifecycle import TaskState


class ExecutorStatus(Struct, frozen=True):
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


class Subscribed(Struct, frozen=True):
    """The first message of a stream.

    Attributes:
        fence: The executor's fence, from which its container id is derived.
    """

    framework_id: FrameworkId
    metadata: ExecutorMetadata
    fence: int


class Launch(Struct, frozen=True):
    task: TaskInfo


class LaunchGroup(Struct, frozen=True):
    """A group of tasks, of which the executor must start all or none."""

    tasks: tuple[TaskInfo, ...]


class EndTask(Struct, frozen=True):
    """A request to kill a task.

    Attributes:
        grace_ms: The grace period, or None to use the task's own.
    """

    task_id: TaskId
    grace_ms: int | None


class Acknowledged(Struct, frozen=True):
    task_id: TaskId
    uuid: bytes


class FrameworkMessage(Struct, frozen=True):
    data: bytes


class Shutdown(Struct, frozen=True):
    """A request that the executor kill its tasks and then exit."""


ExecutorMessage = (
    Subscribed | Launch | LaunchGroup | EndTask | Acknowledged | FrameworkMessage | Shutdown
)

"""The records of the agent's journal. Replayed in order, they restore the agent's state."""

from agent.held.executor import ExecutorNotes
from agent.held.task import NO_NOTES, TaskNotes
from trimast.model.ids import AgentId, ExecutorKey, TaskKey
from trimast.model.status_update import StatusUpdate
from trimast.model.value import Value


class AgentAdmitted(Value):
    agent_id: AgentId


class AgentDescribed(Value):
    """The resources and attributes that the agent last had.

    Attributes:
        resources: as text.
        attributes: name and text, sorted.
    """

    resources: str
    attributes: tuple[tuple[str, str], ...]


class EpochSeen(Value):
    """On disk before an order of that epoch is executed."""

    epoch: int


class TaskAccepted(Value):
    """On disk before the task is started.

    Attributes:
        settled: sequence number up to which all reports about it are acknowledged.
    """

    key: TaskKey
    fence: int
    settled: int = 0
    notes: TaskNotes = NO_NOTES


class ProcessBegun(Value):
    """Identifies a process, even if its pid is used again later.

    Attributes:
        start_ticks: when the process started, in clock ticks after the kernel did.
        boot_id: of the kernel at that time.
    """

    key: TaskKey
    fence: int
    pid: int
    start_ticks: int
    boot_id: str


class ReportMade(Value):
    """On disk before the report is sent."""

    update: StatusUpdate


class ReportsAcknowledged(Value):
    """The masters have committed these reports. If this record is lost, they are sent once more."""

    uuids: tuple[bytes, ...]


class TasksEnded(Value):
    """Forgotten tasks, with the fence of each, so that they are never started again."""

    ended: tuple[tuple[TaskKey, int], ...]


class ExecutorAccepted(Value):
    """On disk before the executor is started. `ProcessBegun` records its process."""

    key: ExecutorKey
    fence: int
    notes: ExecutorNotes


class ExecutorEnded(Value):
    """The process of the executor has ended."""

    key: ExecutorKey
    fence: int


class StatusesAcknowledged(Value):
    """Statuses of a task's executor that masters have acknowledged, but that it may repeat."""

    key: TaskKey
    fence: int
    uuids: tuple[bytes, ...]


Record = (
    AgentAdmitted
    | AgentDescribed
    | EpochSeen
    | TaskAccepted
    | ProcessBegun
    | ReportMade
    | ReportsAcknowledged
    | TasksEnded
    | ExecutorAccepted
    | ExecutorEnded
    | StatusesAcknowledged
)

"""The records of the agent's journal. Replayed in order, they restore the agent's state."""

from agent.held.executor import ExecutorNotes
from agent.held.task import NO_NOTES, TaskNotes
from trimast.model.ids import AgentId, ExecutorKey, TaskKey
from trimast.model.quick_values import dataclass
from trimast.model.status_update import StatusUpdate


@dataclass(frozen=True, slots=True)
class AgentAdmitted:
    agent_id: AgentId


@dataclass(frozen=True, slots=True)
class AgentDescribed:
    """The resources and attributes that the agent last had.

    Attributes:
        resources: as text.
        attributes: name and text, sorted.
    """

    resources: str
    attributes: tuple[tuple[str, str], ...]


@dataclass(frozen=True, slots=True)
class EpochSeen:
    """On disk before an order of that epoch is executed."""

    epoch: int


@dataclass(frozen=True, slots=True)
class TaskAccepted:
    """On disk before the task is started.

    Attributes:
        settled: sequence number up to which all reports about it are acknowledged.
    """

    key: TaskKey
    fence: int
    settled: int = 0
    notes: TaskNotes = NO_NOTES


@dataclass(frozen=True, slots=True)
class ProcessBegun:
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


@dataclass(frozen=True, slots=True)
class ReportMade:
    """On disk before the report is sent."""

    update: StatusUpdate


@dataclass(frozen=True, slots=True)
class ReportsAcknowledged:
    """The masters have committed these reports. If this record is lost, they are sent once more."""

    uuids: tuple[bytes, ...]


@dataclass(frozen=True, slots=True)
class TasksEnded:
    """Forgotten tasks, with the fence of each, so that they are never started again."""

    ended: tuple[tuple[TaskKey, int], ...]


@dataclass(frozen=True, slots=True)
class ExecutorAccepted:
    """On disk before the executor is started. `ProcessBegun` records its process."""

    key: ExecutorKey
    fence: int
    notes: ExecutorNotes


@dataclass(frozen=True, slots=True)
class ExecutorEnded:
    """The process of the executor has ended."""

    key: ExecutorKey
    fence: int


@dataclass(frozen=True, slots=True)
class StatusesAcknowledged:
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

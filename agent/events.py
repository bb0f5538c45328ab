"""Events: what happens to the agent, and the orders that it receives from masters."""

from enum import StrEnum

from agent.executor_messages import ExecutorStatus
from agent.held.task import OverDisk, ProbeOf
from trimast.model import agent_link
from trimast.model.access import AccessRules
from trimast.model.agent import BrokenGpu
from trimast.model.agent_link import KillTask, LinkId, PauseTask, RunTask
from trimast.model.checks import CheckResult
from trimast.model.ids import ExecutorKey, TaskId, TaskKey
from trimast.model.value import Value
from trimast.model.volume import HeldVolume


class LinkOpened(Value):
    """A stream to the leading master was opened. Each link has a new number."""

    link_id: LinkId


class LinkClosed(Value):
    link_id: LinkId
    why: str


class RunTasks(Value):
    tasks: tuple[RunTask, ...]


class KillTasks(Value):
    tasks: tuple[KillTask, ...]


class PauseTasks(Value):
    tasks: tuple[PauseTask, ...]


class UnreadableOrder(Value):
    """An order that this version cannot read, or cannot read completely.

    Attributes:
        faults: one for each part that is left out.
        rest: None if nothing is left.
    """

    faults: tuple[str, ...]
    rest: "Order | None" = None


Order = (
    agent_link.Welcome
    | RunTasks
    | KillTasks
    | PauseTasks
    | agent_link.ReportsTaken
    | agent_link.Ping
    | agent_link.TurnedAway
    | agent_link.ExecutorMessage
    | agent_link.ShutDownExecutor
    | agent_link.FrameworkChanged
    | agent_link.KeepVolumes
    | AccessRules
    | UnreadableOrder
)


class OrderReceived(Value):
    link_id: LinkId
    epoch: int
    order: Order


class RecordsWritten(Value):
    """Every batch of records up to this one is on disk."""

    batch_id: int


class StopReason(StrEnum):
    """Why a process was first asked to end. The launcher keeps it with the process."""

    BY_ORDER = "by_order"
    AGENT_STOPS = "to_stop"


class ProcessStarted(Value):
    """The process runs. After a restart of the agent, it was found again.

    Attributes:
        asked: set if it was asked to end before the restart.
        address: of its own; "" if it has none.
    """

    key: TaskKey
    fence: int
    pid: int
    start_ticks: int
    asked: StopReason | None = None
    address: str = ""


class ProcessPaused(Value):
    """All its processes are paused; or, if not `paused`, were resumed."""

    key: TaskKey
    fence: int
    paused: bool


class StartFailed(Value):
    """The process could not start. There will be no other event about it.

    Attributes:
        is_revoked: nothing is wrong with it: it was to start behind another task, which has not
            succeeded; or it was cancelled in time.
    """

    key: TaskKey
    fence: int
    why: str
    is_revoked: bool = False


class MemoryExceeded(Value):
    """In bytes.

    Attributes:
        limit: None if it was removed since.
        usage: by the other processes when the first one had ended.
    """

    limit: int | None
    usage: int
    peak: int


class ProcessExited(Value):
    """All processes of the task have ended. Either `exit_code` or `signal` is set.

    Attributes:
        memory: set if the kernel has killed one of them for exceeding the memory limit.
    """

    key: TaskKey
    fence: int
    exit_code: int | None
    signal: int | None
    memory: MemoryExceeded | None = None


class VanishReason(StrEnum):
    """Why the exit status of a process is unknown."""

    LAUNCHER_DIED = "launcher_died"
    MACHINE_RESTARTED = "machine_restarted"
    RECORDS_DAMAGED = "records_damaged"


class ProcessVanished(Value):
    """The process has ended, and its exit status is unknown."""

    key: TaskKey
    fence: int
    why: VanishReason


class ProcessMissing(Value):
    """The process was never started, and never will be."""

    key: TaskKey
    fence: int


class DiskExceeded(Value):
    """The sandbox of a task is larger than the disk that it asked for."""

    key: TaskKey
    fence: int
    over: OverDisk


class DiskSpaceChanged(Value):
    """The disk of the work directory has too little space for new tasks, or enough again.

    Attributes:
        shortage: free and required space, for people; "" if there is enough.
    """

    shortage: str


class GpusChecked(Value):
    """
    Attributes:
        broken: all that must not get a new task now.
        places: by number, as far as known: see `isolation/gpu_neighbours.py`.
    """

    broken: tuple[BrokenGpu, ...]
    places: tuple[tuple[str, tuple[str, ...]], ...] = ()


class VolumesGone(Value):
    """Volumes were destroyed, as ordered."""

    volumes: tuple[HeldVolume, ...]


class VolumesLinked(Value):
    """The volumes of a task were linked into the sandbox of its executor.

    Attributes:
        why_not: the reason if that has failed; else "".
    """

    key: TaskKey
    fence: int
    why_not: str = ""


class StopAsked(Value):
    """An operator has asked the agent to stop.

    Attributes:
        end_tasks: end all tasks first; otherwise they keep running until the agent restarts.
    """

    end_tasks: bool = False


class DeadlinePassed(Value):
    """The time that `next_deadline_ms` last returned has come."""


class ExecutorSubscribed(Value):
    """
    Attributes:
        tasks: those that it has not reported about, or without an acknowledgement.
        statuses: those that it has sent without getting an acknowledgement.
    """

    key: ExecutorKey
    stream_id: int
    tasks: frozenset[TaskId] = frozenset()
    statuses: tuple[ExecutorStatus, ...] = ()


class ExecutorUnsubscribed(Value):
    key: ExecutorKey
    stream_id: int


class ExecutorReported(Value):
    key: ExecutorKey
    status: ExecutorStatus


class ExecutorMessageReceived(Value):
    """Data for its framework."""

    key: ExecutorKey
    data: bytes


class ProbeEnded(Value):
    """
    Attributes:
        number: as in `RunProbe`.
        detail: why it is not healthy, for people.
    """

    key: TaskKey
    fence: int
    of: ProbeOf
    number: int
    result: CheckResult
    is_healthy: bool
    detail: str = ""


AgentEvent = (
    LinkOpened
    | LinkClosed
    | OrderReceived
    | RecordsWritten
    | ProcessStarted
    | ProcessPaused
    | StartFailed
    | ProcessExited
    | ProcessVanished
    | ProcessMissing
    | DiskExceeded
    | DiskSpaceChanged
    | GpusChecked
    | VolumesGone
    | VolumesLinked
    | ExecutorSubscribed
    | ExecutorUnsubscribed
    | ExecutorReported
    | ExecutorMessageReceived
    | ProbeEnded
    | StopAsked
    | DeadlinePassed
)

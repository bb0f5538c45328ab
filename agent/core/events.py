"""Events: what happens to the agent, and the orders that it receives from masters."""

from enum import StrEnum

from trimast.agent.core.executor_messages import ExecutorStatus
from trimast.agent.core.tasks.task import FullDisk, OverDisk, ProbePurpose, Settlement
from trimast.model import agent_link
from trimast.model.access import AccessRules
from trimast.model.agent import BrokenGpu, HeldVolume
from trimast.model.agent_link import KillTask, LinkId, PauseTask, RunTask
from trimast.model.checks import CheckResult
from trimast.model.ids import ExecutorKey, TaskId, TaskKey
from trimast.model.jobs.checkpoints import TakenCheckpoint
from trimast.model.jobs.placeholder_files import PlaceholderRead
from trimast.model.jobs.start_error import StartError
from trimast.model.status_update import NO_SUMMARY, RunSummary
from trimast.model.value import Value


class LinkOpened(Value):
    """A stream to the leading master was opened. Each link has a new number."""

    link_id: LinkId


class LinkClosed(Value):
    link_id: LinkId
    reason: str


class RunTasks(Value):
    tasks: tuple[RunTask, ...]


class KillTasks(Value):
    tasks: tuple[KillTask, ...]


class PauseTasks(Value):
    tasks: tuple[PauseTask, ...]


class UnreadableOrder(Value):
    """An order that this version cannot decode, in whole or in part.

    Attributes:
        errors: An error message for each part that was skipped.
        rest: The decodable remainder, or None if there is none.
    """

    errors: tuple[str, ...]
    rest: Order | None = None


Order = (
    agent_link.Welcome
    | RunTasks
    | KillTasks
    | PauseTasks
    | agent_link.SetTimeLimit
    | agent_link.ReportsTaken
    | agent_link.Ping
    | agent_link.AgentRejected
    | agent_link.ExecutorMessage
    | agent_link.ShutDownExecutor
    | agent_link.FrameworkChanged
    | agent_link.VerifyResults
    | agent_link.WriteManifest
    | agent_link.CopyCheckpoint
    | agent_link.CopyResults
    | agent_link.KeepVolumes
    | agent_link.RouteService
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
    """The reason why a process was first asked to terminate. The launcher stores it."""

    BY_ORDER = "by_order"
    AGENT_STOPS = "to_stop"


class ProcessStarted(Value):
    """The process is running: it just started, or was found again after an agent restart.

    Attributes:
        asked: Set if the process was asked to terminate before the restart.
        address: The task's own IP address, or "" if it has none.
        image_digest: What the tag of its image stood for, or "" if that was not looked up.
    """

    key: TaskKey
    fence: int
    pid: int
    start_ticks: int
    asked: StopReason | None = None
    address: str = ""
    image_digest: str = ""


class ImageIdentified(Value):
    """The image of a running task is known, although its version has no pin.

    Attributes:
        image: `ID NAME`. The name has a digest if a registry has the image.
    """

    key: TaskKey
    fence: int
    image: str


class ExitObserved(Value):
    """The processes of a task have exited, but its termination must wait, as for a cleanup.

    The event may be repeated, and has no effect unless the task is known to run.
    """

    key: TaskKey
    fence: int


class RangeCut(Value):
    """The response to `CutRange`. The results in the settlement are durable.

    Attributes:
        uploads: The outcome for each of its runs, if the order had plans.
    """

    key: TaskKey
    fence: int
    settlement: Settlement
    uploads: tuple[UploadEnded, ...] = ()


class ProcessPaused(Value):
    """All processes of a task were paused, or resumed if `paused` is False."""

    key: TaskKey
    fence: int
    paused: bool


class ProcessFrozen(Value):
    """The lease of a task has expired, or with `is_frozen` False it has been renewed since.

    Attributes:
        frozen_ms: The duration of all freezes that are over.
    """

    key: TaskKey
    fence: int
    is_frozen: bool
    frozen_ms: int


class StartPostponed(Value):
    """The instance of a job waits out a transient error. `reason` is shown to its user."""

    key: TaskKey
    fence: int
    reason: str


class StartFailed(Value):
    """The process could not start. No other event about it follows.

    Attributes:
        is_revoked: True if the start was cancelled.
        is_declined: True if the task is not at fault, and may start later or on another agent.
        start_error: None if the launcher has reported no cause.
    """

    key: TaskKey
    fence: int
    reason: str
    is_revoked: bool = False
    is_declined: bool = False
    start_error: StartError | None = StartError.OTHER


class MemoryExceeded(Value):
    """The memory statistics of a task that exceeded its limit, in bytes.

    Attributes:
        limit: None if the limit has since been removed.
        usage: The usage of the remaining processes when the main process exited.
    """

    limit: int | None
    usage: int
    peak: int


class OmittedFileRead(Value):
    """The task of a job has read a placeholder. Its termination follows."""

    key: TaskKey
    fence: int
    read: PlaceholderRead


class ProcessExited(Value):
    """All processes of the task have exited. Either `exit_code` or `signal` is set.

    Attributes:
        memory: Set if the kernel killed a process for exceeding the memory limit.
        last_output_line: The last line of stdout, if a job's task has failed with an empty stderr.
    """

    key: TaskKey
    fence: int
    exit_code: int | None
    signal: int | None
    memory: MemoryExceeded | None = None
    summary: RunSummary = NO_SUMMARY
    last_output_line: str = ""


class UploadDelayed(Value):
    """An upload makes no progress, and goes on. `reason` is shown to the user."""

    key: TaskKey
    fence: int
    reason: str


class UploadEnded(Value):
    """The outcome of `UploadResults`.

    Attributes:
        error: Why the results are not stored, with the remedy; or "".
        missing: The patterns of `outputs` that match no file.
    """

    key: TaskKey
    fence: int
    error: str = ""
    missing: tuple[str, ...] = ()


class CheckpointTaken(Value):
    """The outcome of `TakeCheckpoint`."""

    key: TaskKey
    fence: int
    checkpoint: TakenCheckpoint


class VanishReason(StrEnum):
    """Why the exit status of a process is unknown."""

    LAUNCHER_DIED = "launcher_died"
    MACHINE_RESTARTED = "machine_restarted"
    RECORDS_DAMAGED = "records_damaged"
    CONTAINER_UNKNOWN = "container_unknown"


class ProcessVanished(Value):
    """The process has exited, and its exit status is unknown.

    Attributes:
        is_at_shutdown: It exited during an orderly shutdown, which writes its files to the disk.
    """

    key: TaskKey
    fence: int
    reason: VanishReason
    is_at_shutdown: bool = False


class ProcessMissing(Value):
    """The process was never started, and never will be."""

    key: TaskKey
    fence: int


class DiskExceeded(Value):
    """A task exceeds its disk limit, or a task or an executor is filling the disk."""

    key: TaskKey
    fence: int
    over: OverDisk


class DiskWasFull(Value):
    """The disk was full while the task of a job ran. Its termination follows."""

    key: TaskKey
    fence: int
    interval: FullDisk


class DiskSpaceChanged(Value):
    """The work directory's disk has become too full for new tasks, or has recovered.

    Attributes:
        shortage: A description of the free and required space, or "" if there is enough.
    """

    shortage: str


class HealthChanged(Value):
    """The site's health check has another result.

    Attributes:
        error: How it has failed, or "" if it has passed.
    """

    error: str


class StallChanged(Value):
    """A component that launches need has stopped working, or all of them work again.

    Attributes:
        reason: Why tasks cannot start, or "" if they can.
    """

    reason: str


class GpusChecked(Value):
    """A GPU health check has completed.

    Attributes:
        broken: The GPUs that must not get new tasks.
        topology: The known topology path of each GPU; see `gpus.py`.
    """

    broken: tuple[BrokenGpu, ...]
    topology: tuple[tuple[str, tuple[str, ...]], ...] = ()


class VolumesGone(Value):
    """Volumes were destroyed, as ordered."""

    volumes: tuple[HeldVolume, ...]


class VolumesLinked(Value):
    """The volumes of a task were linked into the sandbox of its executor.

    Attributes:
        error: The error message if linking failed, otherwise None.
    """

    key: TaskKey
    fence: int
    error: str | None = None


class StopExpected(Value):
    """A batch system may be about to send SIGTERM to the agent and to its tasks."""


class StopRequested(Value):
    """An operator has asked the agent to stop.

    Attributes:
        end_tasks: True to terminate all tasks first; otherwise they keep running.
    """

    end_tasks: bool = False


class DeadlinePassed(Value):
    """The time that `next_deadline_ms` last returned has come."""


class ExecutorSubscribed(Value):
    """An executor has opened its event stream.

    Attributes:
        tasks: The tasks for which the executor has no acknowledged status.
        statuses: The statuses that it has sent but that were not acknowledged.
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
    """An executor has sent a message for its framework."""

    key: ExecutorKey
    data: bytes


class ProbeCompleted(Value):
    """A check has completed.

    Attributes:
        number: The number from `RunProbe`.
        detail: A description of why the task is unhealthy.
    """

    key: TaskKey
    fence: int
    purpose: ProbePurpose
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
    | ImageIdentified
    | ExitObserved
    | RangeCut
    | ProcessPaused
    | ProcessFrozen
    | StartPostponed
    | StartFailed
    | ProcessExited
    | UploadDelayed
    | UploadEnded
    | CheckpointTaken
    | ProcessVanished
    | ProcessMissing
    | DiskExceeded
    | DiskWasFull
    | OmittedFileRead
    | DiskSpaceChanged
    | HealthChanged
    | StallChanged
    | GpusChecked
    | VolumesGone
    | VolumesLinked
    | ExecutorSubscribed
    | ExecutorUnsubscribed
    | ExecutorReported
    | ExecutorMessageReceived
    | ProbeCompleted
    | StopExpected
    | StopRequested
    | DeadlinePassed
)

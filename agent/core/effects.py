"""Effects: the actions that the agent's core requests from its I/O layer."""

from signal import SIGTERM

from trimast.agent.core.executor_messages import ExecutorMessage
from trimast.agent.core.log_effects import (
    LogExecutorEvent,
    LogRegistered,
    LogReportsAcknowledged,
    LogTaskFinished,
    LogTaskRecovered,
    RefuseOrder,
)
from trimast.agent.core.records import Record
from trimast.agent.core.tasks.task import FullDisk, ProbePurpose
from trimast.model.access import AccessRules
from trimast.model.agent import VolumeRecord
from trimast.model.agent_link import (
    AgentMessage,
    CopyCheckpoint,
    CopyResults,
    LinkId,
    RouteService,
    TaskSecret,
    VerifyResults,
    WriteManifest,
)
from trimast.model.checks import Probe
from trimast.model.ids import JOBS, AgentId, ExecutorId, ExecutorKey, TaskKey
from trimast.model.jobs.checkpoints import CheckpointPlan
from trimast.model.jobs.process_options import DEFAULT_OPTIONS, ProcessOptions
from trimast.model.jobs.ranges import Follower
from trimast.model.jobs.results import JobInput, ResultPlan
from trimast.model.resource_kind import VolumeName
from trimast.model.resources import Resources
from trimast.model.task import Limits, TaskInfo
from trimast.model.value import Value


class OpenLink(Value):
    """Find the leader and connect to it, retrying until a link is open.

    Attributes:
        epoch_min: The lowest acceptable epoch. Leaders of earlier epochs are deposed.
    """

    epoch_min: int


class CloseLink(Value):
    link_id: LinkId
    reason: str


class WriteRecords(Value):
    """Append records to the journal in order. `RecordsWritten` follows once they are on disk."""

    batch_id: int
    records: tuple[Record, ...]


class StartProcess(Value):
    """Start a process. This is emitted at most once for each key and fence.

    Attributes:
        group: Tasks with the same group and fence share a directory.
        gpus: The indexes of the GPUs assigned to the process.
        is_executor: True for an executor, whose tasks may get more GPUs later.
        results: The job's `outputs` and store, or None if it has neither.
        owner: The user who started the job or framework, whose results the task may fetch.
        inputs: The results of other jobs to download first.
        volume_directories: Where the volumes of `options.mounts` are. The runtime fills it in.
        followers: The further members, if the task is a range.
    """

    agent_id: AgentId
    key: TaskKey
    fence: int
    task: TaskInfo
    user: str
    group: ExecutorId | None = None
    gpus: tuple[str, ...] = ()
    is_executor: bool = False
    results: ResultPlan | None = None
    owner: str = ""
    inputs: tuple[JobInput, ...] = ()
    secrets: tuple[TaskSecret, ...] = ()
    options: ProcessOptions = DEFAULT_OPTIONS
    volume_directories: tuple[str, ...] = ()
    checkpoint: CheckpointPlan | None = None
    needs_lease: bool = False
    followers: tuple[Follower, ...] = ()

    def has_uri(self, path: str) -> bool:
        """Return whether the task of a job fetches a file to this path."""
        uris = self.task.command.uris
        return self.key.framework_id == JOBS and any(uri.path == path for uri in uris)


class FindProcess(Value):
    """Find out what happened to a process from before a restart of the agent.

    Attributes:
        pid, start_ticks, boot_id: Identify the process; pid is 0 if it was not recorded.
    """

    agent_id: AgentId
    key: TaskKey
    fence: int
    pid: int = 0
    start_ticks: int = 0
    boot_id: str = ""


class TerminateProcess(Value):
    """Ask a task to stop, with a signal.

    Attributes:
        reports_killed: See `Kill` in `agent/core/tasks/task.py`.
        spares_workers: See `agent/launcher/stop.py`. If False, all processes get the signal.
    """

    key: TaskKey
    fence: int
    reports_killed: bool = True
    signal: int = SIGTERM
    spares_workers: bool = False


class KillProcess(Value):
    """Send SIGKILL to all processes of a task."""

    key: TaskKey
    fence: int


class WriteTimeLimit(Value):
    """Write the time limit of a task into its sandbox; see `TIME_LIMIT_FILE`."""

    agent_id: AgentId
    key: TaskKey
    fence: int
    limit_ms: int


class PauseProcess(Value):
    """Pause or resume all processes of a task. `ProcessPaused` follows."""

    key: TaskKey
    fence: int
    paused: bool


class ResizeProcess(Value):
    """Change the limits of a running process."""

    key: TaskKey
    fence: int
    resources: Resources
    limits: Limits


class CancelStart(Value):
    """Cancel a pending start. `StartFailed` follows unless the process has already started."""

    key: TaskKey
    fence: int


class UploadResults(Value):
    """Check the outputs of a task that has exited, and store its results. `UploadEnded` follows."""

    agent_id: AgentId
    key: TaskKey
    fence: int
    plan: ResultPlan


class TakeCheckpoint(Value):
    """Make the checkpoint of a task that has exited durable. `CheckpointTaken` follows."""

    agent_id: AgentId
    key: TaskKey
    fence: int
    plan: CheckpointPlan
    results: ResultPlan | None
    full_disk: FullDisk | None = None


class FetchCheckpoint(Value):
    """Keep a copy of another agent's checkpoint, and respond on this link."""

    link_id: LinkId
    order: CopyCheckpoint


class FetchResults(Value):
    """Copy results from another agent, and respond with `ResultsCopied` on this link."""

    link_id: LinkId
    order: CopyResults


class CheckResults(Value):
    """Verify results against their checksums, and respond on this link."""

    link_id: LinkId
    question: VerifyResults


class StoreManifest(Value):
    """Write the manifest of a job, and respond on this link."""

    link_id: LinkId
    order: WriteManifest


class LimitUpload(Value):
    """Let an upload fail unless it succeeds within `left_ms`."""

    key: TaskKey
    fence: int
    left_ms: int


class CutRange(Value):
    """Let a runner start nothing more, and store and seal what it has finished. `RangeCut` follows.

    Repeating this has the same result.

    Attributes:
        start_ticks: When its process has started, or 0 if that is unknown.
        has_exited: Whether its process is gone.
        plans: What to do with the results of each member, or (). `UploadDelayed` may come first.
        upload_limit_ms: The time after which those uploads are abandoned, or None.
    """

    agent_id: AgentId
    key: TaskKey
    fence: int
    followers: tuple[int, ...]
    start_ticks: int
    has_exited: bool
    plans: tuple[ResultPlan, ...] = ()
    upload_limit_ms: int | None = None


class AssignSandbox(Value):
    """Let the sandbox of a range belong to one member from now on. This may be repeated."""

    agent_id: AgentId
    key: TaskKey
    fence: int
    heir: TaskKey


class ReleaseSandbox(Value):
    """Allow garbage collection of a sandbox, because the masters know that its task finished.

    Attributes:
        is_stored: Whether its results are in a result store.
        has_failed: Whether it is the task of a job, and has ended without success.
    """

    key: TaskKey
    fence: int
    is_stored: bool = False
    has_failed: bool = False


class ExitAgent(Value):
    exit_code: int
    reason: str


class SaveAccessRules(Value):
    """Apply access rules to the HTTP server, and persist them across restarts."""

    rules: AccessRules


class ReconcileVolumes(Value):
    """Create or destroy persistent volumes, as each record says."""

    volumes: tuple[VolumeRecord, ...]


class LinkVolumes(Value):
    """Link volumes into the sandbox of an executor. `VolumesLinked` follows.

    Attributes:
        key, fence: Identify the task that uses the volumes.
        volumes: Pairs of the reservation's role and the volume name.
    """

    agent_id: AgentId
    key: TaskKey
    fence: int
    executor: ExecutorKey
    executor_fence: int
    volumes: tuple[tuple[str, VolumeName], ...]


class SendToExecutor(Value):
    key: ExecutorKey
    stream_id: int
    message: ExecutorMessage


class CloseExecutorStream(Value):
    key: ExecutorKey
    stream_id: int


class RunProbe(Value):
    """Run a check once. `ProbeCompleted` follows, at the latest after the timeout.

    Attributes:
        environment, user, group: The context in which a command check runs.
        address: The task's IP address, or "" if it uses the host's.
    """

    agent_id: AgentId
    key: TaskKey
    fence: int
    purpose: ProbePurpose
    number: int
    probe: Probe
    timeout_ms: int
    environment: tuple[tuple[str, str], ...] = ()
    user: str = ""
    group: ExecutorId | None = None
    address: str = ""
    secret_variables: tuple[str, ...] = ()


AgentEffect = (
    AgentMessage
    | OpenLink
    | CloseLink
    | WriteRecords
    | StartProcess
    | FindProcess
    | CancelStart
    | TerminateProcess
    | KillProcess
    | PauseProcess
    | WriteTimeLimit
    | ResizeProcess
    | RefuseOrder
    | LogRegistered
    | LogTaskRecovered
    | LogTaskFinished
    | LogReportsAcknowledged
    | UploadResults
    | LimitUpload
    | CheckResults
    | StoreManifest
    | TakeCheckpoint
    | FetchCheckpoint
    | FetchResults
    | CutRange
    | AssignSandbox
    | ReleaseSandbox
    | ExitAgent
    | LinkVolumes
    | SendToExecutor
    | CloseExecutorStream
    | LogExecutorEvent
    | RunProbe
    | ReconcileVolumes
    | RouteService
    | SaveAccessRules
)

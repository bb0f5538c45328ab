"""The messages between the leading master and agents.

Orders have the names and fields of their messages in `agent_link.proto`. A message from an agent is
an effect of the agent's core and an event for the leader's core.
"""

from typing import Final, NewType

from trimast.model.access import AccessRules
from trimast.model.agent import (
    NO_INCARNATION,
    AgentInfo,
    BrokenGpu,
    HeldTask,
    HeldVolume,
    Incarnation,
    MachineUsage,
    ServiceTask,
    VolumeRecord,
)
from trimast.model.disk_use import DiskUse
from trimast.model.framework import FrameworkInfo
from trimast.model.ids import (
    JOBS,
    AgentId,
    ExecutorId,
    ExecutorKey,
    FrameworkId,
    JobName,
    MasterId,
    TaskId,
    TaskKey,
)
from trimast.model.jobs.checkpoints import (
    CheckpointId,
    CheckpointPlan,
    CheckpointSource,
    CopyOutcome,
)
from trimast.model.jobs.process_options import DEFAULT_OPTIONS, ProcessOptions
from trimast.model.jobs.ranges import Follower
from trimast.model.jobs.results import Holder, JobInput, ResultPlan
from trimast.model.jobs.uses import ServiceUse
from trimast.model.status_update import CallCounts, StatusUpdate
from trimast.model.task import TaskInfo
from trimast.model.value import Value

LinkId = NewType("LinkId", int)
"""The number of a connection. Agent and master number their connections independently."""
DEFAULT_GRACE_MS: Final = 3_000
"""The grace period of a task that has none, unless its agent is configured otherwise."""


class Welcome(Value):
    """Confirms that the agent is registered.

    Attributes:
        link_timeout_ms: The agent closes the link after this time without a message.
        send_inventory: The digest of the agent's tasks differs from the expected one.
        ping_ms: The time until the first ping.
        distrusted: A description of the agent's claims that exceed its trusted traits.
        cluster_uuid: The id of the cluster, or "" if it has none yet.
    """

    agent_id: AgentId
    master_id: MasterId
    link_timeout_ms: int
    send_inventory: bool
    ping_ms: int = 0
    distrusted: str = ""
    cluster_uuid: str = ""


class TaskSecret(Value):
    """A secret of a task; see `SecretUse`.

    Attributes:
        value: It is encrypted in the leader's core, and is decrypted when the order is sent.
        error: Why the task cannot have the secret and must fail, or "".
    """

    name: str
    variable: str
    file: str
    value: bytes
    error: str = ""

    def __repr__(self) -> str:
        return f"TaskSecret({self.name!r})"


class RunTask(Value):
    """An order to launch a task.

    Attributes:
        user: The framework's Unix user, for commands that do not name one.
        ends_with_agent: An agent restart kills the task, as without a framework's checkpoint.
        framework: Set for tasks with an executor, which receives it when it subscribes.
        group_size: The number of tasks in the task group; 0 for a single task.
        role: The role that the resources were offered to; "" if unknown.
        owner: The user who started the framework or job; "" if unknown.
        predecessor: Set only for a prefetched task, which agents of this release return at once.
        decode_error: The error for which the agent rejects the task, normally "". If it is set,
            `task` contains little more than its id.
        results: Set for a task of a job with `outputs` or a result store.
        inputs: The results of the jobs in `input_from`.
        checkpoint: Set for a task of a job with `checkpoint`.
        gpu_slot: The slot of the task's share of a GPU, or 0; see `gpu_shares.py`.
        needs_lease: The task may run only while the leader renews its lease.
        followers: The further members, if the task is a range.
    """

    framework_id: FrameworkId
    task: TaskInfo
    fence: int
    user: str
    ends_with_agent: bool = False
    framework: FrameworkInfo | None = None
    group_size: int = 0
    role: str = ""
    owner: str = ""
    decode_error: str = ""
    predecessor: TaskId | None = None
    results: ResultPlan | None = None
    inputs: tuple[JobInput, ...] = ()
    secrets: tuple[TaskSecret, ...] = ()
    options: ProcessOptions = DEFAULT_OPTIONS
    checkpoint: CheckpointPlan | None = None
    gpu_slot: int = 0
    needs_lease: bool = False
    followers: tuple[Follower, ...] = ()

    @property
    def key(self) -> TaskKey:
        return TaskKey(self.framework_id, self.task.task_id)


class KillTask(Value):
    """An order to kill a task.

    Attributes:
        grace_ms: None for the task's own grace period or the agent's default.
        unless_started: Kill nothing, but return the instances that have not started yet.
    """

    framework_id: FrameworkId
    task_id: TaskId
    grace_ms: int | None
    unless_started: bool = False

    @property
    def key(self) -> TaskKey:
        return TaskKey(self.framework_id, self.task_id)


class PauseTask(Value):
    """An order to pause a task, or to resume it if `paused` is False."""

    framework_id: FrameworkId
    task_id: TaskId
    paused: bool

    @property
    def key(self) -> TaskKey:
        return TaskKey(self.framework_id, self.task_id)


class SetTimeLimit(Value):
    """An order to change the time limit of a job's task, counted from its start."""

    task_id: TaskId
    limit_ms: int

    @property
    def key(self) -> TaskKey:
        return TaskKey(JOBS, self.task_id)


class ReportsTaken(Value):
    """The agent may delete these reports: they are committed, or no longer needed."""

    uuids: tuple[bytes, ...]


class ExecutorMessage(Value):
    """Bytes from a framework to its executor. They may be lost."""

    framework_id: FrameworkId
    executor_id: ExecutorId
    data: bytes

    @property
    def key(self) -> ExecutorKey:
        return ExecutorKey(self.framework_id, self.executor_id)


class ShutDownExecutor(Value):
    framework_id: FrameworkId
    executor_id: ExecutorId

    @property
    def key(self) -> ExecutorKey:
        return ExecutorKey(self.framework_id, self.executor_id)


class FrameworkChanged(Value):
    """A framework with tasks on the agent has updated itself. Only for the agent's listings."""

    framework_id: FrameworkId
    framework: FrameworkInfo


class KeepVolumes(Value):
    """All volumes that the agent must keep or destroy, oldest first."""

    volumes: tuple[VolumeRecord, ...]


class RouteService(Value):
    """The `HOST:PORT` of ready instances of a service in `FollowServices`, after each change."""

    use: ServiceUse
    addresses: tuple[str, ...]


class Ping(Value):
    """A heartbeat, to be answered with a pong.

    Attributes:
        next_ms: The time until the next ping.
        probe: A number for the pong to repeat, which proves that the pong is recent; or 0.
        cluster_uuid: The id of the cluster, which may be newer than the welcome; or "".
    """

    next_ms: int = 0
    probe: int = 0
    cluster_uuid: str = ""


class ExpectedResult(Value):
    number: int
    attempt: int


class VerifyResults(Value):
    """Asks whether the results of successful attempts are intact; see `ResultsVerified`.

    Attributes:
        job_index: The log index of the job's submission.
    """

    job: JobName
    job_index: int
    results: tuple[ExpectedResult, ...]


class CopyResults(Value):
    """Asks to fetch results from another agent, and to keep them; see `ResultsCopied`.

    It may be repeated.

    Attributes:
        number: Identifies the order to the leader.
        job_index: The log index of the job's submission.
        owner: The user who may read the copies, and toward whose disk account they count.
    """

    number: int
    job: JobName
    job_index: int
    owner: str
    source: Holder
    results: tuple[ExpectedResult, ...]


class HeldCopies(Value):
    """Results and checkpoints of one job that an agent wants to give up, or may give up.

    Attributes:
        fence: That of one of the attempts, since a later job may have the same name.
    """

    job: JobName
    fence: int
    results: tuple[ExpectedResult, ...] = ()
    checkpoints: tuple[CheckpointId, ...] = ()


class WriteManifest(Value):
    """Asks to write the manifest of a job to its store; see `ManifestWritten`.

    Attributes:
        is_default_store: Whether an operator chose the store, and not the job's owner.
        prefix: The directory of the job in the store.
        data: The contents of the file, which the agent does not interpret.
    """

    store: str
    is_default_store: bool
    prefix: str
    revision: int
    data: bytes

    @property
    def owner_directory(self) -> str:
        return self.prefix.partition("/")[0]


class CopyCheckpoint(Value):
    """Asks to fetch a checkpoint and to keep it; see `CheckpointCopied`. It may be repeated.

    Attributes:
        owner: The user toward whose disk account the copy counts.
    """

    source: CheckpointSource
    owner: str


class AgentRejected(Value):
    """Rejects the registration of an agent.

    Attributes:
        is_permanent: The rejection is permanent, so the agent must not retry.
        is_copy: The id belongs to another machine, with which this one shares a disk image.
    """

    reason: str
    is_permanent: bool = False
    is_copy: bool = False


Order = (
    Welcome
    | RunTask
    | KillTask
    | PauseTask
    | SetTimeLimit
    | ReportsTaken
    | ExecutorMessage
    | ShutDownExecutor
    | FrameworkChanged
    | KeepVolumes
    | RouteService
    | AccessRules
    | Ping
    | VerifyResults
    | WriteManifest
    | CopyCheckpoint
    | CopyResults
    | AgentRejected
)


class Hello(Value):
    """The first message of an agent.

    Attributes:
        agent_id: None if the agent was never registered.
        digest: The digest of its tasks; see `trimast.model.agent`.
        epoch_seen: The highest epoch from which it has accepted an order.
        is_short_of_space: See `DiskSpace`.
        ip_address: Its source address as the master sees it; "" if unknown.
        can_bridge: Whether it supports bridge networking for tasks without an image.
        broken_gpus: See `BrokenGpus`.
        volume_roots: The directories that images may mount.
        stall: See `Stall`.
        is_stopping: See `StopAnnounced`.
        job_volumes: The persistence ids of its named volumes, which a restored registry may lack.
        moved_from: The incarnation whose disk this is according to an operator, or "".
        cluster_uuid: The id of the cluster that has registered it, or "" if it knows none.
        health_error: See `Health`.
        shares_account: Whether it takes only the work of administrators and of `served_users`.
        can_be_node: Whether it can be one of the machines of a job with `nodes`.
        has_shared_mounts: See `MachineReport`, which has the later changes.
        is_outdated: Whether it lacks a capability of this release.
    """

    link_id: LinkId
    agent_id: AgentId | None
    info: AgentInfo
    digest: bytes
    epoch_seen: int
    is_short_of_space: bool = False
    ip_address: str = ""
    can_bridge: bool = False
    broken_gpus: tuple[BrokenGpu, ...] = ()
    volume_roots: tuple[str, ...] = ()
    stall: str = ""
    incarnation: Incarnation = NO_INCARNATION
    is_stopping: bool = False
    job_volumes: tuple[str, ...] = ()
    moved_from: str = ""
    cluster_uuid: str = ""
    health_error: str = ""
    shares_account: bool = False
    served_users: tuple[str, ...] = ()
    can_be_node: bool = False
    has_shared_mounts: bool = False
    is_outdated: bool = False


class StopAnnounced(Value):
    """The agent is about to terminate its tasks and exit, usually because its machine stops."""

    link_id: LinkId


class ResultsVerified(Value):
    """The response to `VerifyResults`.

    Attributes:
        lost: The numbers of the instances whose results are damaged or missing.
    """

    link_id: LinkId
    lost: tuple[int, ...]


class ResultsCopied(Value):
    """The response to `CopyResults`. A copy is verified and durable before it is reported.

    Attributes:
        number: That of the order.
        copied: The numbers of the instances whose results the agent now has.
        empty: Those that have written nothing, and so need no copy.
        damaged, missing: Those whose results the source cannot deliver.
        error: Why the remaining ones were not copied, or "".
        is_job_at_fault: Whether the results of other jobs could be copied in spite of the error.
        failed: Those to which the error applies, if the job's other results could be copied too.
    """

    link_id: LinkId
    number: int
    copied: tuple[int, ...] = ()
    empty: tuple[int, ...] = ()
    damaged: tuple[int, ...] = ()
    missing: tuple[int, ...] = ()
    error: str = ""
    is_job_at_fault: bool = False
    failed: tuple[int, ...] = ()


class ResultsDamaged(Value):
    """A read has found that this agent's copy of these results is damaged. It may be lost.

    Attributes:
        fence: That of one of the attempts, since a later job may have the same name.
    """

    link_id: LinkId
    job: JobName
    fence: int
    results: tuple[ExpectedResult, ...]


class ManifestWritten(Value):
    """The response to `WriteManifest`. Unless it has failed, the manifest is durable."""

    link_id: LinkId
    prefix: str
    revision: int
    has_failed: bool


class CheckpointCopied(Value):
    """The response to `CopyCheckpoint`. A copy is verified and durable before it is reported."""

    link_id: LinkId
    id: CheckpointId
    outcome: CopyOutcome


class Stall(Value):
    """Reports why the agent cannot start tasks, or with "" that it has recovered."""

    link_id: LinkId
    reason: str


class Health(Value):
    """Reports how the site's health check has failed, or with "" that it has passed."""

    link_id: LinkId
    reason: str


class BrokenGpus(Value):
    """All GPUs of the agent that are unavailable for new tasks. Sent after each change."""

    link_id: LinkId
    gpus: tuple[BrokenGpu, ...]


class DiskSpace(Value):
    """Reports whether the agent's disk is nearly full, in which case it accepts no new tasks."""

    link_id: LinkId
    is_short: bool


class Inventory(Value):
    """All tasks of the agent: live ones, and terminated ones with unacknowledged reports."""

    link_id: LinkId
    tasks: tuple[HeldTask, ...]
    services: tuple[ServiceTask, ...] = ()


class StatusReports(Value):
    """A batch of status reports.

    Attributes:
        again: Whether this is a retransmission, for the agent's metrics.
    """

    link_id: LinkId
    reports: tuple[StatusUpdate, ...]
    again: bool = False


class TaskSample(Value):
    """The current figures of a running task of a job. Only the leader's memory keeps them.

    Attributes:
        cpu_milli: The recent CPU use of a task of a service in thousandths of a core, or None.
        is_starved: Whether it has recently waited for a CPU for much of the time.
        copy_problem: Why the latest changes in its checkpoint directory have no copy, or "".
    """

    task_id: TaskId
    calls: CallCounts
    cpu_milli: int | None = None
    is_starved: bool = False
    copy_problem: str = ""


STARVED_JOBS_MAX: Final = 16


class StarvedJob(Value):
    """A job of which a task has waited for a CPU for much of the time.

    Attributes:
        fence: That of the task, since a later job may have the same name.
    """

    name: JobName
    fence: int


class MachineReport(Value):
    """The condition of an agent's machine. Only the leader's memory keeps it.

    Attributes:
        usage: None if it is not known.
        no_limits_reason: Why the agent enforces no limits on its tasks, or "".
        starved_jobs: The jobs that were most recently starved there, including finished ones.
        disk: Who uses its disk, or None if that is not known.
        setup_problems: Why some features may not work there. Each entry is a cause, a semicolon,
            and the remedy.
        has_shared_mounts: Whether tasks can write to a network or FUSE mount there.
        no_loopback_reason: Why batch tasks get no loopback of their own there, or "".
    """

    usage: MachineUsage | None = None
    no_limits_reason: str = ""
    starved_jobs: tuple[StarvedJob, ...] = ()
    disk: DiskUse | None = None
    setup_problems: tuple[str, ...] = ()
    has_shared_mounts: bool = False
    no_loopback_reason: str = ""


NO_MACHINE_REPORT: Final = MachineReport()


class Pong(Value):
    """The response to a ping.

    Attributes:
        samples: One for each running task that counts calls, belongs to a service, or has a
            `copy_problem`.
        probe: That of the ping.
        machine: None if it has not changed since the last pong on this link.
    """

    link_id: LinkId
    samples: tuple[TaskSample, ...] = ()
    probe: int = 0
    machine: MachineReport | None = None


class FollowServices(Value):
    """All services that the agent's tasks use. Sent after each change, and on each new link."""

    link_id: LinkId
    uses: tuple[ServiceUse, ...]


class Goodbye(Value):
    """The agent exits in an orderly way and leaves its tasks running, usually for a restart."""

    link_id: LinkId


class MessageFromExecutor(Value):
    """Bytes from an executor to its framework. They may be lost."""

    link_id: LinkId
    framework_id: FrameworkId
    executor_id: ExecutorId
    data: bytes


class ExecutorExited(Value):
    """Reports that an executor has exited, with its `status` as returned by wait(2)."""

    link_id: LinkId
    framework_id: FrameworkId
    executor_id: ExecutorId
    status: int


class VolumesDestroyed(Value):
    """The agent has deleted these volumes, as ordered."""

    link_id: LinkId
    volumes: tuple[HeldVolume, ...]


AgentMessage = (
    Hello
    | DiskSpace
    | Stall
    | Health
    | BrokenGpus
    | Inventory
    | StatusReports
    | Pong
    | Goodbye
    | FollowServices
    | StopAnnounced
    | ResultsVerified
    | ResultsCopied
    | ResultsDamaged
    | ManifestWritten
    | CheckpointCopied
    | MessageFromExecutor
    | ExecutorExited
    | VolumesDestroyed
)

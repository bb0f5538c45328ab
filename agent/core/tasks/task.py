"""A task as its agent tracks it, with its stream of unacknowledged status updates."""

from dataclasses import dataclass, field
from enum import StrEnum
from signal import SIGTERM
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from trimast.model.agent_link import TaskSecret
from trimast.model.checks import Check, CheckResult, HealthCheck
from trimast.model.ids import ExecutorId, FrameworkId, LaunchId, TaskId, TaskKey
from trimast.model.jobs.checkpoints import CheckpointPlan
from trimast.model.jobs.placeholder_files import PlaceholderRead
from trimast.model.jobs.process_options import DEFAULT_OPTIONS, ProcessOptions
from trimast.model.jobs.ranges import Follower, RangeResult
from trimast.model.jobs.results import JobInput, ResultPlan
from trimast.model.resources import Resources
from trimast.model.status_update import RunSummary, StatusReason, StatusSource, StatusUpdate
from trimast.model.task import Limits, TaskInfo
from trimast.model.task_lifecycle import TaskState
from trimast.model.value import Value

STATES_MAX: Final = 6
"""The maximum length of `UpdateStream.statuses`."""


@dataclass(slots=True)
class UpdateStream:
    """The reports about one task, which are sent in order and only after they are on disk.

    Attributes:
        newest: The sequence number of the newest report, starting at 1.
        written: Reports up to this sequence number are on disk.
        sent: Reports up to this sequence number were sent over the current link.
        attempts: The number of resends without an acknowledgement.
        statuses: The newest report of each state since the agent started, without its data.
    """

    unacknowledged: list[StatusUpdate] = field(default_factory=list)
    newest: int = 0
    written: int = 0
    sent: int = 0
    attempts: int = 0
    statuses: tuple[StatusUpdate, ...] = field(default=(), compare=False)

    @property
    def settled(self) -> int:
        """All reports up to this sequence number are acknowledged."""
        if self.unacknowledged:
            return self.unacknowledged[0].sequence - 1
        return self.newest

    def add(self, update: StatusUpdate) -> None:
        assert update.sequence == self.newest + 1
        self.newest += 1
        self.unacknowledged.append(update)
        self._record(update)

    def withdraw(self, update: StatusUpdate) -> None:
        """Remove the newest report, which was neither written nor sent."""
        assert self.written < update.sequence == self.newest
        self.newest -= 1
        self.unacknowledged.pop()

    def restore(self, update: StatusUpdate) -> None:
        """Add a report from the journal. Earlier ones are missing if they were acknowledged."""
        if update.sequence > self.newest:
            self.newest = self.written = update.sequence
            self.unacknowledged.append(update)
            self._record(update)

    def mark_written(self, sequence: int) -> None:
        """Record that the reports up to `sequence` are on disk."""
        assert sequence <= self.newest
        self.written = max(self.written, sequence)

    def next_to_send(self) -> list[StatusUpdate]:
        """Return the unsent reports that are on disk, and mark them as sent."""
        ready = [u for u in self.unacknowledged if self.sent < u.sequence <= self.written]
        if ready:
            self.sent = ready[-1].sequence
        return ready

    def rewind(self) -> None:
        """Mark all unacknowledged reports as unsent."""
        self.sent = 0

    def take(self, uuid: bytes) -> StatusUpdate | None:
        """Remove and return an acknowledged report, or None if it is unknown or not on disk."""
        for index, update in enumerate(self.unacknowledged):
            if update.uuid == uuid and update.sequence <= self.written:
                return self.unacknowledged.pop(index)
        return None

    def _record(self, update: StatusUpdate) -> None:
        before = self.statuses
        if before and before[-1].state is update.state:
            before = before[:-1]
        if update.data:
            update = replace(update, data=b"")
        self.statuses = (*before, update)[-STATES_MAX:]


GroupName = tuple[FrameworkId, ExecutorId, int]
"""Framework, executor id and fence. Tasks of a group have the same fence."""


class Phase(StrEnum):
    ACCEPTED = "accepted"
    """The task's record is being written. It must not start before the record is on disk."""
    STARTING = "starting"
    """The launcher was asked to start the process, which may already be running."""
    RECOVERING = "recovering"
    """The task predates an agent restart, and the agent is checking whether it still runs."""
    RUNNING = "running"
    UPLOADING = "uploading"
    """The process has exited, and the task's outputs and its checkpoint are being stored."""
    ENDED = "ended"
    """The terminal report exists but is not acknowledged yet."""


class Kill(Struct):
    """A kill in progress.

    Attributes:
        due_ms: When SIGKILL follows.
        reports_killed: True if the task will be reported as KILLED: after an order, a failed health
            check or a failure in its group. False if the agent is stopping or the time is up.
        failure_reason: Why the agent killed the task, unless it did so because it is stopping.
    """

    due_ms: int
    reports_killed: bool
    failure_reason: StatusReason | None = None


class Exit(Value):
    """The contents of the terminal report about a process that has exited."""

    state: TaskState
    reason: StatusReason | None
    message: str
    exit_code: int | None
    signal: int | None
    limitation: Resources | None
    summary: RunSummary
    source: StatusSource = StatusSource.EXECUTOR


class TaskMonitoring(Value):
    """The checks and the time limit of a task.

    Attributes:
        environment, user: The context in which command checks run.
        secret_variables: The variables that checks take from the task, since they are not recorded.
    """

    check: Check | None = None
    health_check: HealthCheck | None = None
    max_completion_ms: int | None = None
    environment: tuple[tuple[str, str], ...] = ()
    user: str = ""
    secret_variables: tuple[str, ...] = ()


class OverDisk(Value):
    """The size of a sandbox, and the disk space that the task requested.

    Attributes:
        reason: The whole message, if the task is killed for something else than these sizes.
    """

    used_bytes: int
    limit_bytes: int
    reason: str = ""


class FullDisk(Value):
    """The Unix times between which the disk was full, at least now and then."""

    since_s: float
    until_s: float


class RangeStage(StrEnum):
    """The progress of a task whose sandbox belongs to no single instance yet; see `ranges.py`."""

    OPEN = "open"
    RECALLED = "recalled"
    """The range is cut as soon as its process is known."""
    CUT = "cut"
    """The spool is being read, its results are being stored, or the settlement is being written."""
    SETTLED = "settled"


class Settlement(Value):
    """What the spool of a range says.

    Attributes:
        result: None if that is unknown, so that any member may have started.
        lead_ms, lead_cpu_ms: What the process has taken for the members in `result.runs`.
    """

    result: RangeResult | None = None
    lead_ms: int = 0
    lead_cpu_ms: int = 0


class TaskMetadata(Value):
    """The part of a task's description that is recorded for a restart of the agent.

    Attributes:
        boot_id: The kernel's boot id when the task was accepted.
        kill_grace_ms: The time between SIGTERM and SIGKILL; None for the agent's default.
        resources: The task's resources, as a string.
        ends_with_agent: True if the task's framework does not checkpoint.
        executor_id: The custom executor that runs the task; None if it has its own process.
        watch: The task's checks and time limit; None if it has neither.
        group: The executor id of its task group, in which each task has its own process.
        limits: The task's resource limits, recorded only for a job, or if an executor runs it.
        has_own_network: True if the task does not use the host's network.
        group_size: The number of tasks that its executor must receive together; 0 for one task.
        gpus: The numbers of the GPUs that are assigned to the task.
        results: The outputs and result store of a job's task; None if it has neither.
        kill_signal: The signal that asks the task to stop.
        counts_calls: True if the task belongs to a job with `calls`.
        is_service: True if the task belongs to a service.
        merges_stderr: True if a terminal or an output file makes its stderr a part of its stdout.
        incarnation: The id of the agent's incarnation that has accepted the task.
        service_ports: The ports of the agent at which the task of a service is reached.
        volume_ids: Its named volumes, which no other task gets while it is live.
        mapped_ports: Pairs of a TCP port of the agent and the port on the bridge that it leads to.
        gpu_slot: The slot of its share of a GPU, or 0. Live tasks of one slot have the same GPU.
        needs_lease: See `RunTask`.
        is_further_node: True if its job has `nodes`, and another instance runs the command.
        owner, framework_name: The labels of its metrics, as they were in its order.
        followers: The numbers of the further members, if the task was started as a range.
        follower_outputs: `Follower.outputs` of each, if the task has `results`.
        settlement: Set once that range has been cut.
        host_id: For the heir of a range, the task under whose id its process was started; or "".
        lead_ms, lead_cpu_ms: For an heir, the figures of that task's `Settlement`.
    """

    boot_id: str = ""
    kill_grace_ms: int | None = None
    name: str = ""
    resources: str = ""
    ends_with_agent: bool = False
    executor_id: ExecutorId | None = None
    watch: TaskMonitoring | None = None
    group: ExecutorId | None = None
    limits: Limits = ()
    has_own_network: bool = False
    group_size: int = 0
    gpus: tuple[str, ...] = ()
    results: ResultPlan | None = None
    kill_signal: int = int(SIGTERM)
    counts_calls: bool = False
    is_service: bool = False
    merges_stderr: bool = False
    incarnation: str = ""
    service_ports: tuple[int, ...] = ()
    volume_ids: tuple[str, ...] = ()
    mapped_ports: tuple[tuple[int, int], ...] = ()
    checkpoint: CheckpointPlan | None = None
    gpu_slot: int = 0
    needs_lease: bool = False
    is_further_node: bool = False
    owner: str = ""
    framework_name: str = ""
    followers: tuple[int, ...] = ()
    settlement: Settlement | None = None
    host_id: TaskId = TaskId("")
    lead_ms: int = 0
    lead_cpu_ms: int = 0
    follower_outputs: tuple[tuple[str, ...], ...] = ()

    def list_plans(self) -> tuple[ResultPlan, ...]:
        """Return the `results` of each member of a range, or () if the job has none."""
        if self.results is None:
            return ()
        followers = map(
            self.results.for_follower, self.followers, self.follower_outputs, strict=True
        )
        return (self.results, *followers)


NO_METADATA: Final = TaskMetadata()
ACKNOWLEDGED_MAX: Final = 1_000
"""The number of acknowledged statuses to remember per task, in case its executor resends them."""


class ProbePurpose(StrEnum):
    HEALTH = "health"
    CHECK = "check"


class ProbeState(Struct):
    """The state of one of a task's checks.

    Attributes:
        tries: The number of probes started.
        failures: The number of consecutive failures.
        was_healthy: True if any probe has succeeded.
    """

    started_ms: int
    tries: int = 0
    failures: int = 0
    was_healthy: bool = False


@dataclass(slots=True)
class Task:
    """A task on this agent.

    Attributes:
        fence: The log index of the accept that launched it.
        state: The state in its newest report.
        metadata: The part of its description that is written to the journal.
        info: Its full description, or None after an agent restart.
        role: The role to which its resources were offered, or "" if unknown.
        owner, inputs, options, followers: Copied from its order, and only needed for its start.
        exit: Set while it is uploading.
        is_exit_announced: See `announce_exit`.
        wait_reason: The last reported reason why it waits to start, or "".
        range_stage: None unless it is a range whose sandbox belongs to no single instance yet.
        over_disk: Set if the agent is killing it for exceeding its disk limit.
        full_disk: Set if its writes may have failed. The launcher repeats that after a restart.
        omitted_read: Set if it has read a placeholder. The launcher repeats that too.
        wants_links, has_volumes: Whether links to its volumes in its executor's sandbox were
            requested, and whether they exist.
        watched_since_ms: When its time limit began to count, or None unless its process runs.
        is_frozen, frozen_ms: See `ProcessFrozen`. The launcher repeats them after a restart.
        limit_due_ms: The time to which the timer for its time limit is set.
        healthy, check: The latest results of its checks.
        acknowledged: Acknowledged statuses that its executor may still resend.
        pid, start_ticks, boot_id: Identify its main process; pid is 0 while there is none.
        address: Its own IP address on the bridge network, or "" if it has none.
        image_digest: See `ProcessStarted`.
    """

    key: TaskKey
    fence: int
    phase: Phase
    state: TaskState = TaskState.STAGING
    metadata: TaskMetadata = NO_METADATA
    info: TaskInfo | None = None
    user: str = ""
    role: str = ""
    owner: str = field(default="", compare=False)
    inputs: tuple[JobInput, ...] = field(default=(), compare=False)
    secrets: tuple[TaskSecret, ...] = field(default=(), compare=False)
    options: ProcessOptions = field(default=DEFAULT_OPTIONS, compare=False)
    exit: Exit | None = None
    is_exit_announced: bool = field(default=False, compare=False)
    wait_reason: str = field(default="", compare=False)
    followers: tuple[Follower, ...] = field(default=(), compare=False)
    range_stage: RangeStage | None = field(default=None, compare=False)
    pid: int = 0
    start_ticks: int = 0
    boot_id: str = ""
    address: str = ""
    image_digest: str = ""
    kill: Kill | None = None
    is_paused: bool = False
    is_frozen: bool = False
    frozen_ms: int = 0
    limit_due_ms: int = 0
    over_disk: OverDisk | None = None
    full_disk: FullDisk | None = None
    omitted_read: PlaceholderRead | None = None
    wants_links: bool = False
    has_volumes: bool = False
    watched_since_ms: int | None = field(default=None, compare=False)
    healthy: bool | None = None
    check: CheckResult | None = None
    probes: dict[ProbePurpose, ProbeState] = field(default_factory=dict)
    stream: UpdateStream = field(default_factory=UpdateStream)
    acknowledged: dict[bytes, None] = field(default_factory=dict)

    def record_acknowledged(self, uuid: bytes) -> None:
        self.acknowledged[uuid] = None
        while len(self.acknowledged) > ACKNOWLEDGED_MAX:
            del self.acknowledged[next(iter(self.acknowledged))]

    @property
    def group(self) -> GroupName | None:
        if self.metadata.group is None:
            return None
        return self.key.framework_id, self.metadata.group, self.fence

    @property
    def launched_with(self) -> GroupName | None:
        """The group of tasks that its executor must receive together, if any."""
        if self.metadata.executor_id is None or not self.metadata.group_size:
            return None
        return self.key.framework_id, self.metadata.executor_id, self.fence

    @property
    def is_dispatched(self) -> bool:
        """Whether its process may have started, or its executor may have received it."""
        return self.phase not in {Phase.ACCEPTED, Phase.STARTING}

    @property
    def is_live(self) -> bool:
        return self.phase is not Phase.ENDED

    @property
    def holds_resources(self) -> bool:
        return self.is_live and self.exit is None

    @property
    def process(self) -> LaunchId:
        """The launch under which the launcher knows its process, and its sandbox was created."""
        if self.metadata.host_id:
            return LaunchId(TaskKey(self.key.framework_id, self.metadata.host_id), self.fence)
        return LaunchId(self.key, self.fence)

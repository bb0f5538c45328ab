"""A task as its agent knows it, from the launch until its last report is acknowledged."""

from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final

from agent.held.update_stream import UpdateStream
from trimast.model.checks import Check, CheckResult, HealthCheck
from trimast.model.ids import ExecutorId, FrameworkId, TaskKey
from trimast.model.status_update import StatusReason
from trimast.model.task import Limits, TaskInfo
from trimast.model.task_lifecycle import TaskState
from trimast.model.value import Value

GroupName = tuple[FrameworkId, ExecutorId, int]
"""Framework, executor id and fence. Tasks of a group have the same fence."""


class Phase(StrEnum):
    ACCEPTED = "accepted"
    """Its record is being written. It may not start before that is on disk."""
    STARTING = "starting"
    """Its process was ordered, and may run already."""
    RECOVERING = "recovering"
    """It ran before the agent restarted. The agent is finding out whether it still does."""
    RUNNING = "running"
    ENDED = "ended"
    """Its last report was made, but not acknowledged yet."""


@dataclass(slots=True)
class Kill:
    """
    Attributes:
        due_ms: when SIGKILL follows.
        by_order: a framework has killed it; False if the agent did.
        verdict: why the agent has killed it, if not because it stops.
    """

    due_ms: int
    by_order: bool
    verdict: StatusReason | None = None


class TaskMonitoring(Value):
    """The checks and the time limit of a task.

    Attributes:
        environment, user: of the task, for the commands of its checks.
    """

    check: Check | None = None
    health_check: HealthCheck | None = None
    max_completion_ms: int | None = None
    environment: tuple[tuple[str, str], ...] = ()
    user: str = ""


class OverDisk(Value):
    """The size of a sandbox, and the disk that the task asked for."""

    used_bytes: int
    limit_bytes: int


class TaskMetadata(Value):
    """The part of a task's description that is recorded for a restart of the agent.

    Attributes:
        boot_id: the kernel's boot id when the task was accepted.
        kill_grace_ms: the time between SIGTERM and SIGKILL; None for the agent's default.
        resources: the task's resources, as a string.
        ends_with_agent: True if the task's framework does not checkpoint.
        executor_id: the custom executor that runs the task; None if it has its own process.
        watch: the task's checks and time limit; None if it has neither.
        group: the executor id of its task group, in which each task has its own process.
        limits: the task's resource limits, recorded only if an executor runs it.
        has_own_network: True if the task does not use the host's network.
        group_size: the number of tasks that its executor must receive together; 0 for one task.
        gpus: the numbers of the GPUs that are assigned to the task.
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


NO_METADATA: Final = TaskMetadata()
ACKNOWLEDGED_MAX: Final = 1_000
"""Acknowledged statuses to remember for each task, because its executor may repeat them after its
connection broke."""


class ProbeOf(StrEnum):
    HEALTH = "health"
    CHECK = "check"


@dataclass(slots=True)
class Probing:
    """
    Attributes:
        tries: how many were started.
        failures: in a row.
        was_healthy: at any time.
    """

    began_ms: int
    tries: int = 0
    failures: int = 0
    was_healthy: bool = False


@dataclass(slots=True)
class Task:
    """
    Attributes:
        fence: log index of the accept that launched it.
        state: as in the newest report.
        metadata: the recorded part of its description.
        info: its full description; None after a restart of the agent.
        role: the role to which its resources were offered; "" if unknown.
        predecessor: the task whose resources it inherits; None once it has them.
        is_revoked: the masters want it back, unless it has started.
        over_disk: set if the agent kills it for exceeding its disk.
        wants_links, has_volumes: of a task that an executor runs: links to its volumes in the
            sandbox of the executor were ordered, and exist.
        healthy, check: the last results of its checks.
        acknowledged: statuses that masters have acknowledged, but its executor may repeat.
        pid, start_ticks, boot_id: identify its first process; 0 while there is none.
        address: of its own, behind the bridge of the machine; "" if it has none.
    """

    key: TaskKey
    fence: int
    phase: Phase
    state: TaskState = TaskState.STAGING
    metadata: TaskMetadata = NO_METADATA
    info: TaskInfo | None = None
    user: str = ""
    role: str = ""
    predecessor: TaskKey | None = None
    is_revoked: bool = False
    pid: int = 0
    start_ticks: int = 0
    boot_id: str = ""
    address: str = ""
    kill: Kill | None = None
    is_paused: bool = False
    over_disk: OverDisk | None = None
    wants_links: bool = False
    has_volumes: bool = False
    healthy: bool | None = None
    check: CheckResult | None = None
    probes: dict[ProbeOf, Probing] = field(default_factory=dict)
    stream: UpdateStream = field(default_factory=UpdateStream)
    acknowledged: dict[bytes, None] = field(default_factory=dict)

    def note_acknowledged(self, uuid: bytes) -> None:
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
        """The tasks that its executor must get together with it."""
        if self.metadata.executor_id is None or not self.metadata.group_size:
            return None
        return self.key.framework_id, self.metadata.executor_id, self.fence

    @property
    def is_handed_over(self) -> bool:
        """Its process or its executor may have got it."""
        return self.phase not in {Phase.ACCEPTED, Phase.STARTING}

    @property
    def is_live(self) -> bool:
        return self.phase is not Phase.ENDED

    @property
    def holds_resources(self) -> bool:
        return self.is_live and self.predecessor is None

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


class WatchNotes(Value):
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


class TaskNotes(Value):
    """The part of a task's description that is recorded for a restart of the agent.

    Attributes:
        boot_id: of the kernel when the task was accepted; "" if it was not recorded. kill_grace_ms:
            None for the agent's default. resources: as text. ends_with_agent: its framework does
            not checkpoint. group: its task group, by the id of the group's executor. Each task of
            it has its own process. watch: None without checks and time limit. executor_id: the
            framework's executor that runs it; None if it has its own process. limits: only of tasks
            that an executor runs. has_own_network: not that of the machine. group_size: the number
            of tasks that its executor must get together; 0 for a single one. gpus: the numbers of
            its own GPUs.
    """

    boot_id: str = ""
    kill_grace_ms: int | None = None
    name: str = ""
    resources: str = ""
    ends_with_agent: bool = False
    executor_id: ExecutorId | None = None
    watch: WatchNotes | None = None
    group: ExecutorId | None = None
    limits: Limits = ()
    has_own_network: bool = False
    group_size: int = 0
    gpus: tuple[str, ...] = ()


NO_NOTES: Final = TaskNotes()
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
        notes: the recorded part of its description.
        info: its full description; None after a restart of the agent.
        role: the role to which its resources were offered; "" if unknown.
        behind: the task whose resources it gets when that one has ended; None once it has them.
        is_called_back: the masters want it back, unless it has started.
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
    notes: TaskNotes = NO_NOTES
    info: TaskInfo | None = None
    user: str = ""
    role: str = ""
    behind: TaskKey | None = None
    is_called_back: bool = False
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
        if self.notes.group is None:
            return None
        return self.key.framework_id, self.notes.group, self.fence

    @property
    def launched_with(self) -> GroupName | None:
        """The tasks that its executor must get together with it."""
        if self.notes.executor_id is None or not self.notes.group_size:
            return None
        return self.key.framework_id, self.notes.executor_id, self.fence

    @property
    def is_handed_over(self) -> bool:
        """Its process or its executor may have got it."""
        return self.phase not in {Phase.ACCEPTED, Phase.STARTING}

    @property
    def is_live(self) -> bool:
        return self.phase is not Phase.ENDED

    @property
    def holds_resources(self) -> bool:
        return self.is_live and self.behind is None

"""Immutable records of the registry: agents, frameworks, tasks and operations."""

import hashlib
from enum import StrEnum
from typing import Final, NamedTuple

from trimast.model.agent import AgentInfo, AgentTraits, BrokenGpu
from trimast.model.framework import DEFAULT_ROLE, FrameworkInfo
from trimast.model.ids import AgentId, ExecutorId, FrameworkId, TaskId, TaskKey
from trimast.model.job import InstanceId
from trimast.model.operation import Operation
from trimast.model.quantities import NO_QUANTITIES, Quantities
from trimast.model.status_update import GPUS_LABEL, StatusUpdate
from trimast.model.task import TaskInfo
from trimast.model.task_lifecycle import TaskState
from trimast.model.value import Value


class Participant(NamedTuple):
    """Who has a share of the cluster: a framework in one of its roles, or the jobs of a role.

    Attributes:
        framework_id: `JOBS` for jobs.
    """

    framework_id: FrameworkId
    role: str


WEIGHT_MILLI: Final = 1000
"""The weight of a role if operators have set none."""


class AgentExecutorKey(NamedTuple):
    """Identifies an executor in the cluster. `ExecutorKey` identifies it only on its agent."""

    agent_id: AgentId
    framework_id: FrameworkId
    executor_id: ExecutorId


def executor_key(framework_id: FrameworkId, task: TaskInfo) -> AgentExecutorKey | None:
    """None if the task has no executor of its own."""
    if task.executor is None:
        return None
    return AgentExecutorKey(task.agent_id, framework_id, task.executor.executor_id)


class AgentState(StrEnum):
    ACTIVE = "active"
    UNREACHABLE = "unreachable"


class Drain(Value):
    """An order to move all work away from an agent.

    Attributes:
        deadline_ms: when remaining tasks are killed, wall clock; None: never.
    """

    deadline_ms: int | None


class AgentRecord(Value):
    """
    Attributes:
        info: as far as the agent is trusted.
        is_removed: an operator has declared it gone for good, and its tasks are being ended.
        drain: if it takes no new tasks, because an operator drains it.
        admitted_at_ms, changed_at_ms: wall clock; for display only.
        claimed: what the agent says about itself, if it is not trusted with all of it.
        last_port: the one that an instance of a job has got last; 0 for none. Its task may have
            ended, and the next leader must not use the port again at once.
        broken_gpus: as the agent has reported them last; for display only.
    """

    agent_id: AgentId
    info: AgentInfo
    state: AgentState
    admitted_at_ms: int
    changed_at_ms: int
    drain: Drain | None = None
    is_removed: bool = False
    claimed: AgentTraits | None = None
    last_port: int = 0
    broken_gpus: tuple[BrokenGpu, ...] = ()

    @property
    def claimed_info(self) -> AgentInfo:
        """As the agent has sent it."""
        return self.info if self.claimed is None else self.info.with_traits(self.claimed)

    @property
    def distrusted(self) -> str:
        """What it claims that it is not trusted with, for people."""
        return "" if self.claimed is None else self.claimed.beyond(self.info.traits)


class FrameworkState(StrEnum):
    ACTIVE = "active"
    DISCONNECTED = "disconnected"
    REMOVED = "removed"


class FrameworkRecord(Value):
    """
    Attributes:
        subscription: number of times the framework has subscribed.
        changed_at_ms: wall clock of the last change of `state`; for display only. Leaders measure
            the failover timeout by their own monotonic clock.
    """

    framework_id: FrameworkId
    info: FrameworkInfo
    state: FrameworkState
    subscription: int
    admitted_at_ms: int
    changed_at_ms: int


class KillRequest(Value):
    """
    Attributes:
        grace_ms: None: as the task says, else the agent's default.
    """

    grace_ms: int | None


class TaskRecord(Value):
    """
    Attributes:
        fence: log index of the launch. It tells two launches of the same task id apart.
        state: last state that the agent reported; STAGING before the first report.
            `RegistryState.state_of` also considers whether the agent is reachable.
        reports: not yet acknowledged by the framework, oldest first.
        latest: the newest report, acknowledged or not.
        earlier: the newest report of each state that the task had before, oldest first. Shortened.
        sequence: number of the newest report accepted from the agent; 0 before the first.
        kill: set once the task is to be killed.
        group_size: number of tasks that the executor must receive together; 0 for a single task.
        role: whose share of the cluster it uses.
        may_lack_reports: the cluster was restored from a backup, which may lack reports. The next
            report may have any later number.
        behind: the task before it on its agent, whose resources it gets when that one has ended;
            None once it has them. See `jobs/lining_up.py`.
        job_instance: None for a task of a framework.
    """

    framework_id: FrameworkId
    info: TaskInfo
    fence: int
    launched_at_ms: int
    state: TaskState = TaskState.STAGING
    reports: tuple[StatusUpdate, ...] = ()
    latest: StatusUpdate | None = None
    sequence: int = 0
    kill: KillRequest | None = None
    may_lack_reports: bool = False
    group_size: int = 0
    role: str = DEFAULT_ROLE
    behind: TaskId | None = None
    earlier: tuple[StatusUpdate, ...] = ()
    job_instance: InstanceId | None = None

    @property
    def instance_id(self) -> InstanceId:
        """The instance that this task runs. Only tasks of jobs have one."""
        assert self.job_instance is not None
        return self.job_instance

    @property
    def gpus(self) -> str:
        """Their numbers, like 0,2. Empty if it has none, or has not been reported yet."""
        labels = () if self.latest is None else self.latest.labels
        return next((value for name, value in labels if name == GPUS_LABEL), "")

    @property
    def statuses(self) -> tuple[StatusUpdate, ...]:
        """The newest report of each state, oldest first, as Mesos lists them."""
        return self.earlier if self.latest is None else (*self.earlier, self.latest)

    @property
    def key(self) -> TaskKey:
        return TaskKey(self.framework_id, self.info.task_id)

    @property
    def participant(self) -> Participant:
        return Participant(self.framework_id, self.role)

    @property
    def executor_id(self) -> ExecutorId | None:
        return None if self.info.executor is None else self.info.executor.executor_id

    @property
    def agent_id(self) -> AgentId:
        return self.info.agent_id

    @property
    def executor_key(self) -> AgentExecutorKey | None:
        return executor_key(self.framework_id, self.info)

    @property
    def holds_resources(self) -> bool:
        return self.behind is None and not self.state.is_terminal


class RoleRecord(Value):
    """What operators have set for a role. All of it also concerns the roles below it: `eng/ml` is
    one of those below `eng`.

    Attributes:
        weight_milli: thousandths. With twice the weight, a role gets twice the share.
        limit: it never uses more than that.
        guarantee: kept free for it.
        set_by: the client that has changed it last.
    """

    name: str
    weight_milli: int = WEIGHT_MILLI
    limit: Quantities = NO_QUANTITIES
    guarantee: Quantities = NO_QUANTITIES
    set_by: str = ""

    @property
    def is_default(self) -> bool:
        return self == RoleRecord(self.name, set_by=self.set_by)


class MachineId(Value):
    """A machine as Mesos names it: by its host name in lower case, its IP address, or both."""

    hostname: str = ""
    ip: str = ""

    def __str__(self) -> str:
        """As in the messages of Mesos."""
        parts = (("hostname", self.hostname), ("ip", self.ip))
        return "{" + ",".join(f'"{name}":"{text}"' for name, text in parts if text) + "}"


class MachineRecord(Value):
    """A machine whose maintenance is planned or under way.

    Attributes:
        window: number of the window in the schedule, with the same times for all its machines.
        start_ns: of the maintenance, since 1970.
        duration_ns: None: it has no planned end.
        is_down: the maintenance has begun.
    """

    machine: MachineId
    window: int
    start_ns: int
    duration_ns: int | None = None
    is_down: bool = False


class OperationRecord(Value):
    """A completed operation whose framework has not acknowledged the result.

    Attributes:
        operation: always has an id.
        fence: log index of the command. The framework may reuse the id after acknowledging, so the
            fence tells two operations with the same id apart.
    """

    framework_id: FrameworkId
    agent_id: AgentId
    operation: Operation
    fence: int

    @property
    def uuid(self) -> bytes:
        """Derived from the record, so that every leader sends the same one."""
        name = f"{self.framework_id}\n{self.operation.operation_id}\n{self.fence}"
        return hashlib.sha256(name.encode()).digest()[:16]


def unreachable_since_ms(agent: AgentRecord | None) -> int:
    """By the wall clock; 0 if it is reachable or unknown."""
    is_away = agent is not None and agent.state is AgentState.UNREACHABLE
    return agent.changed_at_ms if agent is not None and is_away else 0


def visible_state(state: TaskState, agent: AgentRecord | None) -> TaskState:
    """State of a task as clients see it: UNREACHABLE while its agent is."""
    if state.is_terminal or (agent is not None and agent.state is not AgentState.UNREACHABLE):
        return state
    return TaskState.UNREACHABLE

"""The messages between the leading master and agents.

Orders have the names and fields of their messages in `agent_link.proto`. What an agent says is an
effect of its core and an event of the leader's.
"""

from typing import NewType

from trimast.model.access import AccessRules
from trimast.model.agent import AgentInfo, BrokenGpu
from trimast.model.framework import FrameworkInfo
from trimast.model.ids import (
    AgentId,
    ExecutorId,
    ExecutorKey,
    FrameworkId,
    MasterId,
    TaskId,
    TaskKey,
)
from trimast.model.inventory import HeldTask
from trimast.model.status_update import StatusUpdate
from trimast.model.task import TaskInfo
from trimast.model.value import Value
from trimast.model.volume import HeldVolume, VolumeRecord

LinkId = NewType("LinkId", int)
"""Number of a connection; agent and master each count their own."""


class Welcome(Value):
    """The agent is registered.

    Attributes:
        silence_max_ms: the agent closes the link after this time without a message.
        send_inventory: the digest of its tasks is not the expected one.
        ping_ms: time until the first ping.
        distrusted: what the agent claims that it is not trusted with, for people.
    """

    agent_id: AgentId
    master_id: MasterId
    silence_max_ms: int
    send_inventory: bool
    ping_ms: int = 0
    distrusted: str = ""


class RunTask(Value):
    """
    Attributes:
        user: the framework's, for commands that do not name one.
        ends_with_agent: the framework does not checkpoint, so its tasks end when the agent
            restarts.
        framework: set for tasks with an executor, which receives it when it subscribes.
        group_size: number of tasks that the executor must receive together; 0 for a single task.
        role: role that the resources were offered to; "" if it is not known.
        owner: the client that has started the framework or job; "" if unknown.
        predecessor: start it when that task of the same framework has ended; None: at once.
        fault: why an agent cannot read it, so that it is refused; "" for nearly all. Then `task`
            has little more than its id.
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
    fault: str = ""
    predecessor: TaskId | None = None

    @property
    def key(self) -> TaskKey:
        return TaskKey(self.framework_id, self.task.task_id)


class KillTask(Value):
    """
    Attributes:
        grace_ms: None for the task's own or the agent's default.
        unless_started: only call back a task that waits for another one.
    """

    framework_id: FrameworkId
    task_id: TaskId
    grace_ms: int | None
    unless_started: bool = False

    @property
    def key(self) -> TaskKey:
        return TaskKey(self.framework_id, self.task_id)


class PauseTask(Value):
    """
    Attributes:
        paused: False to resume the task.
    """

    framework_id: FrameworkId
    task_id: TaskId
    paused: bool

    @property
    def key(self) -> TaskKey:
        return TaskKey(self.framework_id, self.task_id)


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


class Ping(Value):
    """A heartbeat, to be answered with a pong.

    Attributes:
        next_ms: time until the next ping.
    """

    next_ms: int = 0


class TurnedAway(Value):
    """The master does not register this agent.

    Attributes:
        for_ever: the agent must not try again.
    """

    reason: str
    for_ever: bool = False


Order = (
    Welcome
    | RunTask
    | KillTask
    | PauseTask
    | ReportsTaken
    | ExecutorMessage
    | ShutDownExecutor
    | FrameworkChanged
    | KeepVolumes
    | AccessRules
    | Ping
    | TurnedAway
)


class Hello(Value):
    """The first message of an agent.

    Attributes:
        agent_id: None if the agent was never registered.
        digest: of the tasks that it has, see `trimast.model.inventory`.
        epoch_seen: the highest epoch from which it has accepted an order.
        is_short_of_space: see `DiskSpace`.
        ip_address: from which it has connected, as the master sees it; "" if unknown.
        can_bridge: it can give tasks without an image an address of their own.
        broken_gpus: see `BrokenGpus`.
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


class BrokenGpus(Value):
    """All GPUs of the agent that take no new task now. Sent after each change."""

    link_id: LinkId
    gpus: tuple[BrokenGpu, ...]


class DiskSpace(Value):
    """The agent's disk is nearly full, so it takes no new tasks; or it has space again."""

    link_id: LinkId
    is_short: bool


class Inventory(Value):
    """All tasks of the agent: live ones, and ended ones with unacknowledged reports."""

    link_id: LinkId
    tasks: tuple[HeldTask, ...]


class StatusReports(Value):
    """
    Attributes:
        again: for the metrics of the agent: they were sent before.
    """

    link_id: LinkId
    reports: tuple[StatusUpdate, ...]
    again: bool = False


class Pong(Value):
    """Answers a ping."""

    link_id: LinkId


class ExecutorSaid(Value):
    """Bytes from an executor to its framework. They may be lost."""

    link_id: LinkId
    framework_id: FrameworkId
    executor_id: ExecutorId
    data: bytes


class ExecutorEnded(Value):
    """
    Attributes:
        status: as returned by wait(2).
    """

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
    | BrokenGpus
    | Inventory
    | StatusReports
    | Pong
    | ExecutorSaid
    | ExecutorEnded
    | VolumesDestroyed
)

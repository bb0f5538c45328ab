"""The state of the agent's core."""

from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final, Protocol

import msgspec
from msgspec import Struct
from msgspec.structs import replace

from trimast.agent.core.events import OrderReceived, ProcessExited, ProcessVanished
from trimast.agent.core.executors.executor import Executor, ExecutorMetadata
from trimast.agent.core.records import AgentConfigured, Record
from trimast.agent.core.tasks.completed import Completed
from trimast.agent.core.tasks.task import GroupName, Task, TaskMetadata
from trimast.agent.core.timers import Timers
from trimast.agent.core.users import EVERY_USER, TaskUsers
from trimast.model.accounts import UnixAccount
from trimast.model.agent import NO_INCARNATION, AgentInfo, BrokenGpu, Incarnation
from trimast.model.agent_link import DEFAULT_GRACE_MS, LinkId
from trimast.model.framework import FrameworkInfo
from trimast.model.ids import AgentId, ExecutorKey, FrameworkId, LaunchId, MasterId, TaskKey
from trimast.model.jobs.choices import STOP_GRACE_S
from trimast.model.value import Value

KNOWN_FRAMEWORKS_MAX: Final = 1_000


class Stamps(Protocol):
    """Sources of time and randomness. Tests and simulations replace them."""

    def report_uuid(self) -> bytes:
        """Return 16 bytes that are unique to one report."""

    def token(self) -> str:
        """Return a new secret for an executor."""

    def wall_ms(self) -> int: ...


class AgentRules(Value):
    """The settings that the core needs, filled from the same names in `agent/config.py`."""

    kill_grace_ms: int = DEFAULT_GRACE_MS
    link_timeout_ms: int = 10_000
    resend_first_ms: int = 10_000
    resend_max_ms: int = 600_000
    stop_grace_ms: int = STOP_GRACE_S * 1000
    stop_flush_ms: int = 2_000
    ended_max: int = 10_000
    held_orders_max: int = 1_000
    executor_registration_ms: int = 300_000
    executor_reregistration_ms: int = 60_000
    executor_shutdown_grace_ms: int = 5_000
    executor_idle_ms: int = 60_000
    task_users: TaskUsers = EVERY_USER
    gpus: tuple[str, ...] = ()
    has_gpus: bool = False
    """True if the machine has GPUs, even if they belong to other agents."""
    can_bridge: bool = False
    can_be_node: bool = False
    has_shared_mounts: bool = False
    volume_roots: tuple[str, ...] = ()
    job_volumes: tuple[str, ...] = ()
    """The ids of the named volumes that were on the disk when the agent started."""
    moved_from: str = ""
    shares_account: bool = False
    served_users: tuple[str, ...] = ()


class Link(Struct):
    """The connection to the leader.

    Attributes:
        last_message_ms: When the last message from the master arrived.
        master_id: Set once the master has registered the agent.
        next_ping_ms: The announced time between pings, which is long in a large cluster.
    """

    link_id: LinkId
    last_message_ms: int
    link_timeout_ms: int
    master_id: MasterId | None = None
    next_ping_ms: int = 0


class PendingStop(Struct):
    """The progress of a graceful shutdown.

    Attributes:
        end_tasks: True to terminate all tasks as well.
        handoff_until_ms: The deadline for checkpoints to leave the machine, with `end_tasks`.
        flush_until_ms: The deadline for acknowledgements, set once no task is running.
    """

    exit_code: int
    reason: str
    end_tasks: bool
    give_up_ms: int
    handoff_until_ms: int = 0
    flush_until_ms: int | None = None
    is_done: bool = False


class EpochWritten(Value):
    epoch: int


class IdWritten(Value):
    """The agent id is on disk.

    Attributes:
        link_id: The link to the master that assigned the id and is waiting for the inventory.
    """

    link_id: LinkId


class StartAllowed(Value):
    key: TaskKey
    fence: int


class ReportsWritten(Value):
    key: TaskKey
    fence: int
    sequence: int


class ExecutorEndWritten(Value):
    key: TaskKey
    fence: int


class SettlementWritten(Value):
    key: TaskKey
    fence: int


Consequence = (
    EpochWritten
    | IdWritten
    | StartAllowed
    | ReportsWritten
    | ExecutorEndWritten
    | SettlementWritten
)
"""What the core does once a batch of records is on disk."""


class HeldReports(Struct):
    """Reports about one task whose write is delayed; see `agent/core/tasks/reports.py`.

    Attributes:
        rounds: The number of write rounds since the first of these reports was held.
    """

    records: list[Record] = msgspec.field(default_factory=list)
    consequences: list[Consequence] = msgspec.field(default_factory=list)
    rounds: int = 0


@dataclass(slots=True)
class AgentState:
    """The complete state of the agent's core.

    Attributes:
        cluster_uuid: The id of the cluster that has registered this agent, or "" if unknown.
        described: The recorded resources and attributes.
        epoch_seen, epoch_written: The highest epoch received, and the highest epoch on disk.
        job_volumes: Whether each named volume exists, if that has changed since the start.
        held_orders: Orders whose epoch is not on disk yet.
        held_exits: Exits whose cause is not known yet; see `agent/core/exit_hold.py`.
        range_exits: The exits of ranges that wait for their settlement.
        heirs: The task that has inherited the process of a range; see `tasks/ranges.py`.
        tasks: Live tasks, and finished tasks with unacknowledged reports, oldest first.
        executors: Each executor, from its first task until its process exits.
        frameworks: The frameworks that sent tasks since the agent started, newest last.
        disk_shortage: Why new tasks are rejected, or "" if the disk has enough space.
        stall: Why tasks cannot start at all, or "" if they can.
        health_error: How the site's health check has failed, or "".
        broken_gpus: The GPUs that get no new tasks.
        gpu_topology: The topology path of each GPU, where known.
        endpoint: The `ip:port` at which executors reach the agent, or "" until it listens.
        address: The address at which other machines reach this one, or "" if unknown.
        broken_groups: Groups with a failed or killed task, whose other tasks must be killed.
        by_uuid: The task of each unacknowledged report.
        ended: A bounded mapping from forgotten tasks to their fences, oldest first.
        completed: Details of recently finished tasks, for operators. Compaction drops them.
        unwritten: Batches of records that are not on disk yet, oldest first.
        held_reports: The reports that a busy agent writes after a short delay, by task.
        holds_terminal_report: True if a held report is terminal.
        awaited_uuid: The report whose acknowledgement the reports of executors' tasks wait for.
        terminal_written_ms: When held terminal reports were last written.
        deferred: Records that nothing waits for. They are written with the next batch.
        excused: The job and number of the latest instances that failed for free on a full disk.
        is_refused_copy: Whether a leader has found that the id belongs to another machine.
    """

    rules: AgentRules
    info: AgentInfo
    agent_id: AgentId | None = None
    cluster_uuid: str = ""
    described: AgentConfigured | None = None
    epoch_seen: int = 0
    epoch_written: int = 0
    link: Link | None = None
    held_orders: deque[OrderReceived] = field(default_factory=deque)
    held_exits: list[ProcessExited | ProcessVanished] = field(default_factory=list)
    range_exits: dict[TaskKey, ProcessExited | ProcessVanished] = field(default_factory=dict)
    heirs: dict[LaunchId, TaskKey] = field(default_factory=dict)
    tasks: dict[TaskKey, Task] = field(default_factory=dict)
    executors: dict[ExecutorKey, Executor] = field(default_factory=dict)
    frameworks: dict[FrameworkId, FrameworkInfo] = field(default_factory=dict, compare=False)
    disk_shortage: str = ""
    stall: str = ""
    health_error: str = ""
    broken_gpus: tuple[BrokenGpu, ...] = ()
    job_volumes: dict[str, bool] = field(default_factory=dict)
    gpu_topology: dict[str, tuple[str, ...]] = field(default_factory=dict)
    endpoint: str = ""
    address: str = ""
    broken_groups: list[GroupName] = field(default_factory=list)
    by_uuid: dict[bytes, TaskKey] = field(default_factory=dict)
    ended: dict[TaskKey, int] = field(default_factory=dict)
    completed: Completed = field(default_factory=Completed, compare=False)
    unwritten: deque[tuple[int, tuple[Consequence, ...]]] = field(default_factory=deque)
    batch_id: int = 0
    held_reports: dict[TaskKey, HeldReports] = field(default_factory=dict)
    holds_terminal_report: bool = False
    awaited_uuid: bytes = b""
    terminal_written_ms: int = -1_000_000
    deferred: list[Record] = field(default_factory=list)
    timers: Timers = field(default_factory=Timers)
    stopping: PendingStop | None = None
    is_refused_copy: bool = False
    incarnation: Incarnation = NO_INCARNATION
    excused: deque[tuple[str, int]] = field(default_factory=deque, compare=False)

    def is_inherited(self, metadata: TaskMetadata | ExecutorMetadata) -> bool:
        """Return whether an earlier incarnation has accepted a task or an executor.

        It may then have run, whatever the journals say: their ends may be lost, or on another disk.
        """
        if metadata.incarnation:
            return metadata.incarnation != self.incarnation.id
        return metadata.boot_id != self.info.boot_id

    def is_unannounced(self, task: Task) -> bool:
        """Return whether a task is an heir of which the masters may know nothing yet."""
        if not task.metadata.host_id:
            return False
        host = self.tasks.get(task.process.key)
        return host is not None and host.fence == task.fence

    @property
    def is_ending_tasks(self) -> bool:
        """The agent is stopping, and its tasks stop with it."""
        return self.stopping is not None and self.stopping.end_tasks

    @property
    def is_registered(self) -> bool:
        """The agent is connected to a leader that has registered it."""
        return self.link is not None and self.link.master_id is not None

    @property
    def launch_obstacle(self) -> str:
        """Why the agent accepts no new tasks, or "" if it does."""
        if self.is_ending_tasks:
            return "it is stopping"
        if self.health_error:
            return f"it is unhealthy: {self.health_error}"
        return self.stall or self.disk_shortage

    def record_accounts(self, accounts: Iterable[UnixAccount]) -> None:
        self.rules = replace(self.rules, task_users=self.rules.task_users.with_accounts(accounts))

    def record_framework(self, framework_id: FrameworkId, info: FrameworkInfo) -> None:
        # Reinsertion moves the framework to the end, so the least recently used one is evicted.
        self.frameworks.pop(framework_id, None)
        self.frameworks[framework_id] = info
        if len(self.frameworks) > KNOWN_FRAMEWORKS_MAX:
            del self.frameworks[next(iter(self.frameworks))]

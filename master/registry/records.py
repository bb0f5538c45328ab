"""Immutable records of the registry: agents, frameworks, tasks and operations."""

import hashlib
from enum import StrEnum
from typing import Final, NamedTuple

from trimast.master.registry.clock import ClusterMs
from trimast.master.registry.cluster.agent_lifecycle import LIFECYCLE, AgentPhase, PhaseRules
from trimast.model.access import is_role_among
from trimast.model.agent import (
    NO_INCARNATION,
    AgentInfo,
    AgentTraits,
    BrokenGpu,
    HeldVolume,
    Incarnation,
)
from trimast.model.attributes import Attribute
from trimast.model.framework import DEFAULT_ROLE, FrameworkInfo
from trimast.model.ids import AgentId, ExecutorId, FrameworkId, JobName, TaskId, TaskKey
from trimast.model.jobs.info import InstanceId, JobInfo
from trimast.model.jobs.ranges import OpenRange
from trimast.model.jobs.volumes import VolumeKey
from trimast.model.operation import Operation
from trimast.model.passwords import Passwords
from trimast.model.policy import CREDENTIALS, SettingValues
from trimast.model.resource_syntax import NO_QUANTITIES, Quantities
from trimast.model.resources import Resources
from trimast.model.status_update import GPUS_LABEL, StatusUpdate
from trimast.model.task import TaskInfo
from trimast.model.task_lifecycle import TaskState
from trimast.model.value import Value


class Participant(NamedTuple):
    """The holder of a fair share: a framework in one of its roles, or the jobs of a role.

    Attributes:
        framework_id: `JOBS` for jobs.
    """

    framework_id: FrameworkId
    role: str


class Account(NamedTuple):
    """For whom resources are held: a participant and, among the jobs of a role, one job."""

    participant: Participant
    job: JobName | None = None


WEIGHT_MILLI: Final = 1000
"""The weight of a role if operators have set none."""


class AgentExecutorKey(NamedTuple):
    """Identifies an executor in the cluster. `ExecutorKey` identifies it only on its agent."""

    agent_id: AgentId
    framework_id: FrameworkId
    executor_id: ExecutorId


def executor_key(framework_id: FrameworkId, task: TaskInfo) -> AgentExecutorKey | None:
    """Return the key of the task's executor, or None if it has no executor of its own."""
    if task.executor is None:
        return None
    return AgentExecutorKey(task.agent_id, framework_id, task.executor.executor_id)


class AgentState(StrEnum):
    ACTIVE = "active"
    UNREACHABLE = "unreachable"


class Drain(Value):
    """A request to move all work off an agent.

    Attributes:
        deadline_ms: The cluster time at which remaining tasks are killed, or None for never.
        is_maintenance: Whether the maintenance of the agent's machine is the only reason, so that
            the drain ends with it.
        grace_max_ms: The longest grace period of any task that is killed there, or None.
        ends_by_deadline: Whether grace periods end at the deadline. Otherwise they begin there, as
            the operator API of Mesos promises.
    """

    deadline_ms: int | None
    is_maintenance: bool = False
    grace_max_ms: int | None = None
    ends_by_deadline: bool = False


class PlannedDrain(Value):
    """A drain that the leader begins at a cluster time."""

    at_ms: int
    drain: Drain


class Restriction(Value):
    """The work for which an operator keeps an agent.

    Attributes:
        roles: The roles that may use the agent, written as in a `Grant`; empty for all.
        needs_gpus: Whether only work that asks for a GPU may use the agent.
    """

    roles: tuple[str, ...] = ()
    needs_gpus: bool = False

    def admits_role(self, role: str) -> bool:
        return not self.roles or is_role_among(role, self.roles)

    def admits(self, role: str, resources: Resources) -> bool:
        """Return whether a task of this role and with these resources may start."""
        lacks_gpus = self.needs_gpus and not resources.amounts.scalar_milli("gpus")
        return self.admits_role(role) and not lacks_gpus

    def __str__(self) -> str:
        rules: list[str] = []
        if self.roles:
            rules.append(f"roles {','.join(self.roles)}")
        if self.needs_gpus:
            rules.append("work that needs gpus")
        return " and ".join(rules)


class Absence(Value):
    """The deadlines of an agent that does not work, as cluster times for the next leader.

    Attributes:
        since_ms: The time from which `lost_after` counts.
        unreachable_at_ms: When the agent is marked unreachable.
        is_confirmed: An operator has confirmed its loss by releasing the brake.
        held_until_ms: The end of the time to return that follows the brake, or 0 without one.
            It is None while the brake holds.
        overdue_ms: The longest `lost_after` of a service that it has exceeded, or None. Services
            with at most that much lose their addresses there.
    """

    since_ms: int
    unreachable_at_ms: int
    is_confirmed: bool = False
    held_until_ms: int | None = 0
    overdue_ms: int | None = None


class AgentCopy(Value):
    """Another machine that was refused because it has claimed an agent's id, at a cluster time."""

    address: str
    seen_at_ms: int


class AgentRecord(Value):
    """A registered agent.

    Attributes:
        info: The agent's description, limited to the traits that it is trusted with.
        is_removed: Whether an operator has removed it and its tasks are being marked terminated.
        drain: Set while an operator drains the agent, which then accepts no new tasks.
        admitted_at_ms, changed_at_ms: Wall clock times, for display only.
        claimed: The traits that the agent claims, if it is not trusted with all of them.
        last_port: The port most recently assigned to a job instance, or 0. Its task may have
            finished, but the next leader must not reuse the port immediately.
        broken_gpus: The broken GPUs that the agent last reported, for display only.
        incarnation: The only incarnation that may act as this agent, with its oldest ancestor.
        incarnation_index: The log index at which that has replaced another, or 0.
        has_announced_stop: Whether it has said that it terminates its tasks and exits.
        is_audit_due: Whether the results of earlier incarnations have yet to be verified.
        machine_name: The host name that its machine is trusted to have, whereas `info.hostname`
            is often an IP address. It is "" if it is unknown.
        change_skew_ms: The skew of `changed_at_ms`; see `clock.py`.
        joined_ms: The cluster time of its first registration, or 0 if that is unknown.
        is_successor: Whether it has taken the place of a lost agent, which it can do only once.
        successor_id: The agent that has taken its place while it is absent, or None.
        is_stranded: Whether its data is missed, although it has a successor.
        restriction: The work for which it is kept, or None if it takes any.
        planned_drain: Its next drain. Until then, it takes the batch jobs that end in time.
        last_absence: The cluster times at which its latest absence has begun and ended, or None.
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
    incarnation: Incarnation = NO_INCARNATION
    incarnation_index: int = 0
    has_announced_stop: bool = False
    is_audit_due: bool = False
    absence: Absence | None = None
    copy: AgentCopy | None = None
    machine_name: str = ""
    change_skew_ms: int = 0
    joined_ms: int = 0
    is_successor: bool = False
    successor_id: AgentId | None = None
    is_stranded: bool = False
    restriction: Restriction | None = None
    planned_drain: PlannedDrain | None = None
    last_absence: tuple[int, int] | None = None

    @property
    def changed_clock_ms(self) -> ClusterMs:
        """The time of the last change on the cluster clock."""
        return ClusterMs(self.changed_at_ms - self.change_skew_ms)

    @property
    def name(self) -> str:
        """The name by which people know its machine."""
        return self.machine_name or self.info.hostname

    @property
    def attributes(self) -> tuple[Attribute, ...]:
        """The attributes that constraints see. `hostname` is built in, unless it is configured."""
        configured = self.info.attributes
        if not self.machine_name or any(attribute.name == "hostname" for attribute in configured):
            return configured
        names = (self.machine_name, self.info.hostname)
        return (*configured, *(Attribute("hostname", name) for name in names))

    def satisfies(self, job: JobInfo) -> bool:
        """Return whether it meets the constraints of a job. This is cheap for a job without any."""
        return not job.policy.constraints or job.accepts(self.attributes)

    def admits(self, job: JobInfo) -> bool:
        """Return whether its restriction lets instances of a job start."""
        if self.restriction is None:
            return True
        return self.restriction.admits(job.policy.role, job.run.template.resources)

    @property
    def is_reachable(self) -> bool:
        """Whether its tasks count as running. It may be disconnected for a short time."""
        return self.state is AgentState.ACTIVE

    @property
    def phase(self) -> AgentPhase:
        if self.state is AgentState.ACTIVE:
            if self.has_announced_stop:
                return AgentPhase.STOPPING
            if self.drain is not None:
                return AgentPhase.DRAINING
            return AgentPhase.ACTIVE
        if self.is_removed:
            return AgentPhase.GONE
        if self.drain is not None:
            return AgentPhase.RETIRED
        if self.is_stranded:
            return AgentPhase.STRANDED
        if self.successor_id is not None:
            return AgentPhase.REPLACED
        if self.has_announced_stop:
            return AgentPhase.STOPPED
        return AgentPhase.UNREACHABLE

    @property
    def rules(self) -> PhaseRules:
        return LIFECYCLE[self.phase]

    def is_continued_by(self, incarnation: Incarnation, info: AgentInfo) -> bool:
        """Return whether a hello comes from the recorded incarnation."""
        if self.incarnation.id and incarnation.id:
            return self.incarnation.id == incarnation.id
        return self.info.boot_id == info.boot_id

    @property
    def claimed_info(self) -> AgentInfo:
        """The description as the agent sent it."""
        if self.claimed is None:
            return self.info
        return self.info.with_traits(self.claimed)

    @property
    def distrusted(self) -> str:
        """A readable list of the agent's claims that it is not trusted with."""
        if self.claimed is None:
            return ""
        return self.claimed.beyond(self.info.traits)


class FrameworkState(StrEnum):
    ACTIVE = "active"
    DISCONNECTED = "disconnected"
    REMOVED = "removed"


class FrameworkRecord(Value):
    """A registered framework.

    Attributes:
        subscription: The number of times that the framework has subscribed.
        changed_at_ms: The wall clock time of the last change of `state`, for display only. Leaders
            measure the failover timeout with their own monotonic clock.
        completed_ms: The cluster time at which it became a tombstone, or 0 if that is unknown.
    """

    framework_id: FrameworkId
    info: FrameworkInfo
    state: FrameworkState
    subscription: int
    admitted_at_ms: int
    changed_at_ms: int
    completed_ms: int = 0


class KillRequest(Value):
    """A pending request to kill a task.

    Attributes:
        grace_ms: The grace period. None selects the task's own, or else the agent's default.
        at_ms: The cluster time of the request, or 0 if that is not known.
        owner: The owner of a job's task, which may outlive the record of that job; or "".
        is_deferred: Whether the kill waits for the return of the agent; see `jobs/adoption.py`.
    """

    grace_ms: int | None
    at_ms: int = 0
    owner: str = ""
    is_deferred: bool = False


class TaskRecord(Value):
    """A launched task.

    Attributes:
        fence: The log index of the launch. It distinguishes launches with the same task id.
        state: The last state that the agent reported, or STAGING before the first update.
            `RegistryState.state_of` also considers whether the agent is reachable.
        reports: The status updates that the framework has not acknowledged, oldest first.
        latest: The newest update, acknowledged or not.
        earlier: The newest update of each previous state, truncated, oldest first.
        sequence: The number of the newest update accepted from the agent, or 0.
        kill: Set once a kill has been requested.
        group_size: The number of tasks that the executor must receive at once; 0 for a single task.
        role: The role whose share the task counts against.
        may_lack_reports: Whether the cluster was restored from a backup that may lack updates.
            The next update may then have any higher sequence number.
        behind: The task whose resources it has yet to take over; see `PrefetchInstances`.
        job_instance: The job instance that the task runs, or None for a framework's task.
        running_since_ms: When the task of a service, or of a job with a time limit, was first
            reported as running, on the cluster clock, or 0.
        launched_at_ms, launch_skew_ms: The wall time of the launch, and its skew; see `clock.py`.
        completed_ms: The cluster time at which it became a tombstone, or 0 if that is unknown.
        gpu_slot: The slot of its share of a GPU, or 0; see `gpu_shares.py`.
        has_shared_mounts, open_range: See `AgentAssignment`, and `job_commands/ranges.py`.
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
    running_since_ms: int = 0
    launch_skew_ms: int = 0
    completed_ms: int = 0
    gpu_slot: int = 0
    has_shared_mounts: bool = False
    open_range: OpenRange | None = None

    @property
    def launched_clock_ms(self) -> ClusterMs:
        """The time of the launch on the cluster clock."""
        return ClusterMs(self.launched_at_ms - self.launch_skew_ms)

    @property
    def instance_id(self) -> InstanceId:
        """The instance that this task runs. Only tasks of jobs have one."""
        assert self.job_instance is not None
        return self.job_instance

    @property
    def is_kill_due(self) -> bool:
        """Whether its agent must get the order to kill it."""
        return self.kill is not None and not self.kill.is_deferred

    @property
    def gpus(self) -> str:
        """The task's GPU numbers, such as "0,2", or "" if none have been reported."""
        if self.latest is None:
            return ""
        return next((value for name, value in self.latest.labels if name == GPUS_LABEL), "")

    @property
    def statuses(self) -> tuple[StatusUpdate, ...]:
        """The newest report of each state, oldest first, as Mesos lists them."""
        if self.latest is None:
            return self.earlier
        return (*self.earlier, self.latest)

    @property
    def key(self) -> TaskKey:
        return TaskKey(self.framework_id, self.info.task_id)

    @property
    def participant(self) -> Participant:
        return Participant(self.framework_id, self.role)

    @property
    def account(self) -> Account:
        job = None if self.job_instance is None else self.job_instance.job
        return Account(self.participant, job)

    @property
    def executor_id(self) -> ExecutorId | None:
        if self.info.executor is None:
            return None
        return self.info.executor.executor_id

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
    """The settings of a role, which also cover its sub-roles (`eng/ml` is a sub-role of `eng`).

    Attributes:
        weight_milli: The weight in thousandths. Twice the weight gives twice the share.
        limit: The quota limit, which the role never exceeds.
        guarantee: The quota guarantee, which is set aside for the role.
        set_by: The user who last changed the role.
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
        """Format the id as Mesos does in its messages."""
        parts = (("hostname", self.hostname), ("ip", self.ip))
        return "{" + ",".join(f'"{name}":"{text}"' for name, text in parts if text) + "}"


class MachineRecord(Value):
    """A machine whose maintenance is planned or under way.

    Attributes:
        window: The number of its maintenance window. All machines of a window share its times.
        start_ns: The start of the maintenance, since the Unix epoch.
        duration_ns: The planned duration, or None if it is open-ended.
        is_down: Whether the maintenance has begun.
    """

    machine: MachineId
    window: int
    start_ns: int
    duration_ns: int | None = None
    is_down: bool = False


class OperationRecord(Value):
    """A completed operation whose framework has not acknowledged the result.

    Attributes:
        operation: The operation, which always has an id.
        fence: The log index of the command. The framework may reuse the id after acknowledging, so
            the fence tells two operations with the same id apart.
    """

    framework_id: FrameworkId
    agent_id: AgentId
    operation: Operation
    fence: int

    @property
    def uuid(self) -> bytes:
        """A UUID derived from the record, so that every leader sends the same one."""
        name = f"{self.framework_id}\n{self.operation.operation_id}\n{self.fence}"
        return hashlib.sha256(name.encode()).digest()[:16]


def unreachable_since_ms(agent: AgentRecord | None) -> int:
    """Return the wall clock time at which the agent became unreachable, or 0 if it is not."""
    if agent is None or agent.is_reachable:
        return 0
    return agent.changed_at_ms


def visible_state(state: TaskState, agent: AgentRecord | None) -> TaskState:
    """Return the task state that clients see, which is UNREACHABLE while the agent is."""
    if state.is_terminal or (agent is not None and agent.is_reachable):
        return state
    return TaskState.UNREACHABLE


class BackupRecord(Value):
    """The recovery key, and the outcome of the latest backups.

    Attributes:
        recipient: The public half of the recovery key, or "" if the cluster has none.
        made_at_ms, made_by: The time and the master of the last complete backup; 0 and "" if none.
        path: The URL of that backup, its file on that master, or "" if a user fetched it.
        scheduled_at_ms: The cluster time of the last scheduled backup with the current key, or 0.
        error: Why the last scheduled backup failed, or "" if it did not.
    """

    recipient: str = ""
    made_at_ms: int = 0
    made_by: str = ""
    path: str = ""
    scheduled_at_ms: int = 0
    error: str = ""


class IdCounter(Value):
    """The source of ids for Slurm scripts; see `jobs/slurm_ids.py`.

    Attributes:
        next: The first number that no job has taken.
        at_ms: The wall clock time of the last change.
    """

    next: int = 0
    at_ms: int = 0


class AutopilotRecord(Value):
    """The settings of the autopilot.

    Attributes:
        is_on: Whether it may take the vote from a master.
        size: The wanted number of voters, or 0 while the cluster has no autopilot.
        removed: The masters that an operator has removed, which must not become spares.
        last_decision: The last change that it has begun or given up, in words; or "".
        decided_at_ms: The wall-clock time of that decision, for display only.
    """

    is_on: bool = False
    size: int = 0
    removed: tuple[str, ...] = ()
    last_decision: str = ""
    decided_at_ms: int = 0


class PolicyRecord(Value):
    """The policy of the cluster; see `trimast.model.policy`.

    Attributes:
        values: The settings that are set, sorted by name. The `SEALED_SETTINGS` are among
            the secrets instead.
        conflicts: The settings on which the masters' files differed or were lost when the policy
            was taken from them, each with a description. Setting it again settles a conflict.
    """

    values: SettingValues = ()
    conflicts: tuple[tuple[str, str], ...] = ()

    @property
    def passwords(self) -> Passwords | None:
        value = dict(self.values).get(CREDENTIALS)
        return value if isinstance(value, Passwords) else None


class ClusterIdentity(Value):
    """What tells a cluster from another one with the same name and addresses.

    Attributes:
        uuid: A random string, or "" until the first rules are adopted.
        follows_restore: Whether the cluster was restored before it got this id. The lost cluster
            may have got another id after the backup.
        has_expired_agents: Whether it has had agents of which it does not even know the ids.
    """

    uuid: str = ""
    follows_restore: bool = False
    has_expired_agents: bool = False


class RestoreRecord(Value):
    """The last restore of the cluster. The defaults describe a cluster that was never restored.

    Attributes:
        first_attempt: The attempt number at which new jobs start. The lost cluster may have run
            jobs with the same names.
        is_held: Whether the work of the backup waits for an operator to release it.
        backup_at_ms: The time at which the backup was made.
        base_index: The log index after which the restored cluster began.
        skew_ms: The skew at the time of the restore; see `clock.py`.
        gaps: The first and last log index of each range that a restore or a recovery has skipped,
            until an operator releases the results that tasks of that range have left.
    """

    first_attempt: int = 0
    is_held: bool = False
    backup_at_ms: int = 0
    base_index: int = 0
    skew_ms: int = 0
    gaps: tuple[tuple[int, int], ...] = ()

    @property
    def has_happened(self) -> bool:
        """Whether the cluster has ever continued from a backup or a survivor."""
        return self.first_attempt > 0

    def lacks(self, fence: int) -> bool:
        """Return whether only a lost cluster has known the launch with this fence."""
        return any(first <= fence <= last for first, last in self.gaps)

    def protects(self, task: TaskRecord) -> bool:
        """Return whether the hold keeps the masters from stopping this task on their own."""
        return self.is_held and task.fence <= self.base_index


class JobVolume(Value):
    """A persistent volume that belongs to a user, and that instances of jobs claim by its name.

    Attributes:
        held: Its name on the agent, and in `RegistryState.volumes`.
        role: The role toward whose quota it counts: that of its last task.
        path: Where its last task has mounted it; see `VolumeClaim`.
        last_user, last_fence: The last task that has got it, which holds it until it terminates.
        has_data: Whether a task has run with it. From then on, its agent must not create it.
        is_given_up: It was deleted while its agent was away, and is kept under another name.
        expires_ms: The cluster time at which such a volume goes, or None while its agent is away.
    """

    key: VolumeKey
    agent_id: AgentId
    held: HeldVolume
    role: str = DEFAULT_ROLE
    size_mib: int = 0
    path: str = ""
    last_user: InstanceId | None = None
    last_fence: int = 0
    has_data: bool = False
    is_given_up: bool = False
    expires_ms: int | None = None


class SecretKey(Value):
    """The name of a secret, and its owner: a role, or else a user."""

    name: str
    user: str = ""
    role: str = ""

    def __str__(self) -> str:
        if self.role:
            return f"secret {self.name} of the role {self.role}"
        if self.user:
            return f"secret {self.name} of {self.user}"
        return f"secret {self.name}"


class SecretRecord(Value):
    """A secret.

    Attributes:
        sealed: Its value, encrypted with a key that is not in the registry.
        is_text: Whether a variable can hold the value.
        version: How often it has been set.
    """

    key: SecretKey
    sealed: bytes
    is_text: bool
    version: int
    set_at_ms: int
    set_by: str

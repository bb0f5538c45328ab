"""State that all masters replicate. Only `apply` changes it, through the methods below."""

from collections import Counter
from collections.abc import Iterator, KeysView, Mapping
from dataclasses import dataclass, field
from inspect import get_annotations
from typing import Final

from msgspec.structs import replace

from trimast.master.registry.access.auth_state import AccessState
from trimast.master.registry.clock import ClockReading, ClusterMs
from trimast.master.registry.cluster.agent_backup_record import AgentBackupRecord
from trimast.master.registry.cluster.drill_records import DrillHistory
from trimast.master.registry.cluster.usage import (
    RETENTION_DAYS,
    Usage,
    UsageKey,
    archive_days,
    archive_task,
    record_usage,
)
from trimast.master.registry.collections import (
    UndoLog,
    add,
    add_key,
    add_to,
    drop_key,
    keep_newest,
    undoable,
)
from trimast.master.registry.jobs.held import HeldByRole, change_held
from trimast.master.registry.jobs.state import JobsState
from trimast.master.registry.pool_records import PoolMachine, PoolRecord
from trimast.master.registry.records import (
    Account,
    AgentExecutorKey,
    AgentRecord,
    AgentState,
    AutopilotRecord,
    BackupRecord,
    ClusterIdentity,
    Drain,
    FrameworkRecord,
    IdCounter,
    JobVolume,
    KillRequest,
    MachineId,
    MachineRecord,
    OperationRecord,
    PolicyRecord,
    RestoreRecord,
    RoleRecord,
    SecretKey,
    SecretRecord,
    TaskRecord,
    visible_state,
)
from trimast.master.registry.request_outcomes import RequestOutcomes
from trimast.master.registry.retention import (
    RECORD_BYTES,
    extra_size_of,
    size_of_operation,
    truncate_framework,
    truncate_task,
)
from trimast.master.registry.runs import Run, measure_run
from trimast.model.agent import VolumeRecord
from trimast.model.gpu_shares import share_in, spare_in
from trimast.model.identity import is_master_name
from trimast.model.ids import AgentId, FrameworkId, JobName, MasterId, OperationId, TaskId, TaskKey
from trimast.model.jobs.info import JOBS, task_id_of
from trimast.model.jobs.names import name_of
from trimast.model.jobs.rules import JobRules
from trimast.model.jobs.volumes import VolumeKey
from trimast.model.releases import FeatureGate, RulesVersion
from trimast.model.resource_kind import plain
from trimast.model.resources import NOTHING, Resources, total_of, total_scalars
from trimast.model.status_update import ExitStage, StatusUpdate
from trimast.model.task_lifecycle import TERMINAL_STATES, TaskState
from trimast.model.units import DAY_MS

COMPLETED_TASKS_MAX: Final = 10_000
COMPLETED_FRAMEWORKS_MAX: Final = 1_000


@dataclass(slots=True)
class RegistryState:
    """The replicated state and its indexes.

    Attributes:
        tasks: Tasks that are running or have unacknowledged status updates.
        completed_tasks, completed_frameworks: A bounded number of tombstones, oldest first.
        used: The resources held by the tasks and executors on each agent.
        gpu_loads: The `SlotLoads` of each agent that runs tasks with a share of a GPU.
        held: The scalar resources held by each framework's tasks and executors, by role. Ranges
            and sets, such as ports, are left out because they cannot be summed across agents.
        reserved: The reserved resources of each agent, including volumes.
        volumes: The volumes that each agent must keep or destroy, oldest first.
        job_volumes: Those of them that jobs can claim.
        volume_mib: The total size of the volumes of jobs, by role.
        operations: Completed but unacknowledged operations, by framework, oldest first.
        tasks_of_executor: The running tasks of each executor.
        roles: The roles that operators have configured. All others have the defaults.
        job_rules: The rules of the roles that have some, and of the `CLUSTER`.
        machines: The machines in the maintenance schedule, in schedule order.
        usage, monthly_usage: The resource usage of finished tasks, by day and then by month.
        states_of: The number of tasks in each reported state, by framework.
        at_ms: The leader's wall clock for the current command.
        clock: The cluster clock at the latest command; see `clock.py`.
        extra_bytes: The memory of large tasks and unacknowledged operations, by framework; see
            `retention.py`. Jobs are accounted for separately.
        policy: None until it is taken from the masters' files; see `policy.py`.
        backups, identity, policy, restore: Replacing these cannot be undone, so it comes last.
        removed_agents: When each recently removed or forgotten agent was deleted; oldest first.
        next_of: Maps a job task to the task that is prefetched behind it.
        command_version: The highest version of any applied command. Every master must support it.
        rules_version: The version of the rules that commands follow; see `versions.py`.
        changes: The undo log, in which all dicts record their changes so that a failed command can
            be rolled back.
    """

    epoch: int = 0
    leader_id: MasterId | None = None
    agents: dict[AgentId, AgentRecord] = field(default_factory=dict)
    frameworks: dict[FrameworkId, FrameworkRecord] = field(default_factory=dict)
    tasks: dict[TaskKey, TaskRecord] = field(default_factory=dict)
    completed_tasks: dict[tuple[TaskKey, int], TaskRecord] = field(default_factory=dict)
    completed_frameworks: dict[FrameworkId, FrameworkRecord] = field(default_factory=dict)
    used: dict[AgentId, Resources] = field(default_factory=dict)
    held: dict[FrameworkId, dict[str, Resources]] = field(default_factory=dict)
    held_by_job: dict[JobName, HeldByRole] = field(default_factory=dict)
    reserved: dict[AgentId, Resources] = field(default_factory=dict)
    volumes: dict[AgentId, tuple[VolumeRecord, ...]] = field(default_factory=dict)
    job_volumes: dict[VolumeKey, JobVolume] = field(default_factory=dict)
    volume_mib: Counter[str] = field(default_factory=Counter)
    _volume_keys_on: dict[AgentId, dict[VolumeKey, None]] = field(default_factory=dict)
    operations: dict[FrameworkId, dict[OperationId, OperationRecord]] = field(default_factory=dict)
    tasks_of_executor: dict[AgentExecutorKey, dict[TaskKey, None]] = field(default_factory=dict)
    roles: dict[str, RoleRecord] = field(default_factory=dict)
    job_rules: dict[str, JobRules] = field(default_factory=dict)
    machines: dict[MachineId, MachineRecord] = field(default_factory=dict)
    secrets: dict[SecretKey, SecretRecord] = field(default_factory=dict)
    pools: dict[str, PoolRecord] = field(default_factory=dict)
    pool_machines: dict[AgentId, PoolMachine] = field(default_factory=dict)
    usage: Usage = field(default_factory=dict)
    monthly_usage: Usage = field(default_factory=dict)
    at_ms: int = field(default=0, repr=False, compare=False)
    clock: ClockReading = field(default_factory=ClockReading, repr=False, compare=False)
    extra_bytes: Counter[FrameworkId] = field(default_factory=Counter)
    jobs: JobsState = field(default_factory=JobsState)
    requests: RequestOutcomes = field(default_factory=RequestOutcomes)
    access: AccessState = field(default_factory=AccessState)
    backups: BackupRecord = field(default_factory=BackupRecord)
    agent_backups: AgentBackupRecord = field(default_factory=AgentBackupRecord)
    drills: DrillHistory = field(default_factory=DrillHistory)
    autopilot: AutopilotRecord = field(default_factory=AutopilotRecord)
    policy: PolicyRecord | None = None
    identity: ClusterIdentity = field(default_factory=ClusterIdentity)
    removed_agents: dict[AgentId, ClusterMs] = field(default_factory=dict)
    restore: RestoreRecord = field(default_factory=RestoreRecord)
    slurm_ids: IdCounter = field(default_factory=IdCounter)
    next_of: dict[TaskId, TaskId] = field(default_factory=dict)
    command_version: int = 1
    rules_version: int = 1
    _keys_of_agent: dict[AgentId, dict[TaskKey, None]] = field(default_factory=dict)
    _keys_of_framework: dict[FrameworkId, dict[TaskKey, None]] = field(default_factory=dict)
    _with_reports_of: dict[FrameworkId, dict[TaskId, None]] = field(default_factory=dict)
    _states_on: dict[AgentId, Counter[TaskState]] = field(default_factory=dict)
    states_of: dict[FrameworkId, Counter[TaskState]] = field(default_factory=dict)
    _holding_of: Counter[FrameworkId] = field(default_factory=Counter)
    gpu_loads: dict[AgentId, Counter[int]] = field(default_factory=dict)
    changes: UndoLog = field(default_factory=UndoLog, repr=False, compare=False)

    def __post_init__(self) -> None:
        jobs = self.jobs
        tables = (jobs.attempts, jobs.checkpoints, jobs.manifests, jobs.variables, jobs.census)
        for part in (self, jobs, *tables, self.requests):
            for name in get_annotations(type(part)):
                setattr(part, name, undoable(getattr(part, name), self.changes))

    # Queries

    def tasks_of_agent(self, agent_id: AgentId) -> Iterator[TaskRecord]:
        return map(self.tasks.__getitem__, self._keys_of_agent.get(agent_id, ()))

    def tasks_of_framework(self, framework_id: FrameworkId) -> Iterator[TaskRecord]:
        return (self.tasks[key] for key in self._keys_of_framework.get(framework_id, ()))

    def task_ids_of(self, framework_id: FrameworkId) -> list[TaskId]:
        return [key[1] for key in self._keys_of_framework.get(framework_id, ())]

    def task_ids_with_reports(self, framework_id: FrameworkId) -> list[TaskId]:
        """Return the ids of the tasks with unacknowledged updates, oldest first."""
        return list(self._with_reports_of.get(framework_id, ()))

    def frameworks_with_tasks(self) -> list[FrameworkId]:
        """Return the frameworks that have tasks, including removed frameworks."""
        return list(self._keys_of_framework)

    def job_volumes_on(self, agent_id: AgentId) -> list[JobVolume]:
        return [self.job_volumes[key] for key in self._volume_keys_on.get(agent_id, ())]

    def used_on(self, agent_id: AgentId) -> Resources:
        return self.used.get(agent_id, NOTHING)

    def taken_on(self, agent_id: AgentId) -> Resources:
        """Return what is used on the agent, if each shared GPU counts as a whole one."""
        loads = self.gpu_loads.get(agent_id)
        if loads is None:
            return self.used_on(agent_id)
        return self.used_on(agent_id) + spare_in(loads)

    def total_on(self, agent_id: AgentId) -> Resources:
        """Return all resources of the agent, with its reservations applied."""
        total = self.agents[agent_id].info.resources
        reserved = self.reserved.get(agent_id)
        if reserved is None:
            return total
        return total - plain(reserved) + reserved

    def state_of(self, task: TaskRecord) -> TaskState:
        return visible_state(task.state, self.agents.get(task.agent_id))

    def tasks_by_state(self) -> Mapping[TaskState, int]:
        """Return the number of tasks in each state, as clients see it.

        A loop over a million tasks would block the leader for longer than an election timeout.
        """
        found: Counter[TaskState] = Counter()
        for counts in self.states_of.values():
            found.update(counts)
        for agent_id in self.absent_among(self._states_on.keys()):
            for state, number in self._states_on[agent_id].items():
                found[state] -= number
                found[visible_state(state, self.agents.get(agent_id))] += number
        return +found  # The unary plus drops counts of 0.

    def count_reachable_agents(self) -> int:
        return len(self.agents) - len(self.inactive_agents())

    def inactive_agents(self) -> list[AgentRecord]:
        active = AgentState.ACTIVE
        return [agent for agent in self.agents.values() if agent.state is not active]

    def is_inherited(self, task: TaskRecord) -> bool:
        """Return whether an earlier incarnation of its agent may have received a task."""
        agent = self.agents.get(task.agent_id)
        return agent is not None and task.fence <= agent.incarnation_index

    def has_inherited_tasks(self, agent_id: AgentId) -> bool:
        """Return whether an agent has yet to report the end of tasks from before its restart."""
        tasks = self.tasks_of_agent(agent_id)
        return any(self.is_inherited(task) for task in tasks if not task.state.is_terminal)

    def absent_among(self, agent_ids: KeysView[AgentId]) -> set[AgentId]:
        """Return those of the agents that are inactive or forgotten."""
        inactive = (agent.agent_id for agent in self.inactive_agents())
        return (agent_ids - self.agents.keys()) | (agent_ids & inactive)

    def total_used(self) -> Resources:
        """Return the scalar resources of all tasks and executors."""
        return total_scalars(amounts for held in self.held.values() for amounts in held.values())

    def number_holding_on(self, agent_id: AgentId) -> int:
        """Return the number of tasks on this agent that hold resources, or are prefetched."""
        counts = self._states_on.get(agent_id)
        if not counts:
            return 0
        total = 0  # The brake asks this for every lost agent, so it avoids a generator.
        for state, number in counts.items():
            if state not in TERMINAL_STATES:
                total += number
        return total

    def number_running_on(self, agent_id: AgentId) -> int:
        """Return the number of tasks that hold resources on this agent, without prefetched ones."""
        if not self.next_of:  # Nothing is prefetched, so the tasks need not be examined.
            return self.number_holding_on(agent_id)
        return sum(task.holds_resources for task in self.tasks_of_agent(agent_id))

    def number_holding_of(self, framework_id: FrameworkId) -> int:
        """Return the number of this framework's tasks that hold resources."""
        return self._holding_of[framework_id]

    def number_unreachable(self, job: JobName) -> int:
        """Return the number of a job's running instances whose agents are unreachable.

        This counts by agent, since a job can have 100,000 instances. While an agent that has
        returned kills tasks that were replaced meanwhile, they hide as many unreachable ones.
        """
        tasks_by_agent = self.jobs.running_on(job)
        reachable = sum(
            tasks
            for agent_id, tasks in tasks_by_agent.items()
            if (agent := self.agents.get(agent_id)) and agent.is_reachable
        )
        # A prefetched instance may be reported as running before its task is counted on its agent.
        running = min(self.jobs.number_running(job), sum(tasks_by_agent.values()))
        return max(0, running - reachable)

    def is_awaited(self, task: TaskRecord) -> bool:
        """Return whether a job or framework is still waiting for this task.

        A job also waits for an attempt that it has stopped to terminate, until it gives up on it.
        """
        if task.kill is None or task.framework_id != JOBS:
            return task.kill is None and not task.state.is_terminal
        attempt = task.instance_id
        instance = self.jobs.instance(attempt.job, attempt.number)
        return instance is not None and instance.is_running and instance.attempt == attempt.attempt

    def is_written_off(self, task: TaskRecord) -> bool:
        """Return whether a task counts against no share or quota while its agent is absent.

        Its replacement might otherwise never start. An attempt of a job that would go on if the
        agent returned keeps its quota instead, until its successor takes that over. One that is
        being stopped may still run, so a short outage does not write it off.
        """
        is_unreachable = not self.agents[task.agent_id].is_reachable
        if task.framework_id != JOBS:
            return is_unreachable
        return task.kill is not None and (is_unreachable or not self.is_awaited(task))

    def written_off_on(self, agent_id: AgentId) -> dict[Account, Resources]:
        """Return the scalar resources of the written-off tasks and executors of an absent agent."""
        held: dict[Account, Resources] = {}
        executors: set[AgentExecutorKey] = set()
        for task in self.tasks_of_agent(agent_id):
            if not task.holds_resources or not self.is_written_off(task):
                continue
            amounts = task.info.resources
            key = task.executor_key
            executor = task.info.executor
            if key is not None and executor is not None and key not in executors:
                executors.add(key)
                amounts += executor.resources
            held[task.account] = held.get(task.account, NOTHING) + amounts.amounts
        return held

    def request_kill(self, grace_ms: int | None = None) -> KillRequest:
        """Return a request that is made now."""
        at_ms = self.clock_ms if self.follows(FeatureGate.LIMIT_GRACE_PERIODS) else 0
        return KillRequest(grace_ms, at_ms)

    def plan_drain(self, deadline_ms: int | None) -> Drain:
        """Return the drain that an operator's deadline, on the cluster clock, stands for."""
        ends_by_deadline = deadline_ms is not None and self.follows(
            FeatureGate.END_TASKS_BY_DEADLINE
        )
        return Drain(deadline_ms, ends_by_deadline=ends_by_deadline)

    def follows(self, rule: RulesVersion) -> bool:
        """Return whether an entry of `FeatureGate` is adopted, so that every master knows it."""
        return self.rules_version >= rule

    @property
    def clock_ms(self) -> ClusterMs:
        """The cluster clock at the latest command. It never decreases."""
        return self.clock.clock_ms

    def owner_name(self, by: str) -> str:
        """Return the owner for whom a name from the audit log acts. All masters act for one."""
        if self.follows(FeatureGate.ONE_ROOT_FOR_MASTERS) and is_master_name(by):
            return self.access.root_name
        return by

    def owner_of(self, task: TaskRecord) -> str:
        """Return the user who started the task's framework or job, or "" if unknown."""
        if task.framework_id != JOBS:
            known = self.frameworks.get(task.framework_id)
            framework = known or self.completed_frameworks.get(task.framework_id)
            if framework is None:
                return ""
            return framework.info.principal
        job = self.jobs.records.get(task.instance_id.job)
        # A later job may have the same name.
        if job is None or task.fence < job.index:
            return ""
        return job.owner

    def usage_key_of(self, task: TaskRecord) -> UsageKey:
        """Return the key under which the task's usage is recorded."""
        if task.framework_id == JOBS:
            name = name_of(task.instance_id.job).partition("@")[0]  # A run is of its cron job.
        else:
            framework = self.frameworks.get(task.framework_id)
            if framework is None and self.follows(FeatureGate.MEASURE_RUNS):
                framework = self.completed_frameworks.get(task.framework_id)
            name = task.framework_id if framework is None else framework.info.name
        former_owner = "" if task.kill is None else task.kill.owner
        return UsageKey(task.role, self.owner_of(task) or former_owner, name)

    def bytes_taken_by(self, framework_id: FrameworkId) -> int:
        """Return the estimated memory of a framework's tasks and operations on each master."""
        number = len(self._keys_of_framework.get(framework_id, ()))
        return RECORD_BYTES * number + self.extra_bytes[framework_id]

    def held_by(self, framework_id: FrameworkId) -> Resources:
        return total_of(self.held.get(framework_id, {}).values())

    def operation(
        self, framework_id: FrameworkId, operation_id: OperationId
    ) -> OperationRecord | None:
        return self.operations.get(framework_id, {}).get(operation_id)

    def operation_ids_of(self, framework_id: FrameworkId) -> tuple[OperationId, ...]:
        """Return the ids of the operations whose results the framework has not acknowledged."""
        return tuple(self.operations.get(framework_id, ()))

    # Changes

    def put_job_volume(self, volume: JobVolume) -> None:
        """Add or change a volume. Its agent never changes."""
        before = self.job_volumes.get(volume.key)
        if before is None:
            add_key(self._volume_keys_on, volume.agent_id, volume.key)
        else:
            self._count_volume(before, -1)
        self.job_volumes[volume.key] = volume
        self._count_volume(volume, 1)

    def drop_job_volume(self, volume: JobVolume) -> None:
        del self.job_volumes[volume.key]
        drop_key(self._volume_keys_on, volume.agent_id, volume.key)
        self._count_volume(volume, -1)

    def _count_volume(self, volume: JobVolume, by: int) -> None:
        if volume.size_mib:
            add(self.volume_mib, volume.role, by * volume.size_mib)

    def add_operation(self, record: OperationRecord) -> None:
        operation_id = record.operation.operation_id
        assert operation_id is not None
        self.operations.setdefault(record.framework_id, {})[operation_id] = record
        add(self.extra_bytes, record.framework_id, size_of_operation(record))

    def forget_operation(self, record: OperationRecord) -> None:
        operation_id = record.operation.operation_id
        assert operation_id is not None
        kept = self.operations[record.framework_id]
        del kept[operation_id]
        if not kept:
            del self.operations[record.framework_id]
        add(self.extra_bytes, record.framework_id, -size_of_operation(record))

    def forget_operations_of(self, framework_id: FrameworkId) -> None:
        kept = self.operations.pop(framework_id, {})
        add(self.extra_bytes, framework_id, -sum(map(size_of_operation, kept.values())))

    def add_task(self, task: TaskRecord) -> None:
        assert task.key not in self.tasks
        if task.holds_resources:
            self.used[task.agent_id] = self.used_on(task.agent_id) + self._taken_by(task)
        self.index_task(task)

    def index_task(self, task: TaskRecord) -> None:
        """Add a task to all indexes, but not to `used`, which a snapshot has already."""
        key = task.key  # Shared by all indexes, to save memory with a million tasks.
        self.tasks[key] = task
        self._update_size(task.framework_id, None, task)
        if task.reports:
            self._index_reports(task)
        self._count(task, 1)
        self._count_range(task, 1)
        if task.holds_resources:
            self._hold(task)
        if task.behind is not None:
            self.next_of[task.behind] = task.info.task_id
        add_key(self._keys_of_agent, task.agent_id, key)
        add_key(self._keys_of_framework, task.framework_id, key)
        executor = task.executor_key
        if executor is not None and task.holds_resources:
            add_key(self.tasks_of_executor, executor, key)

    def restore_tasks(self, tasks: list[TaskRecord]) -> None:
        """Add tasks from a snapshot, like `index_task`, but faster and without an undo log."""
        on_agents: Counter[tuple[AgentId, TaskState, JobName | None]] = Counter()
        in_roles: Counter[tuple[FrameworkId, JobName | None, str, TaskState, Resources]] = Counter()
        put = dict.__setitem__
        for task in tasks:
            info = task.info
            framework_id = task.framework_id
            is_special = info.executor or task.reports or task.gpu_slot or task.open_range
            if is_special or not task.holds_resources:
                self.index_task(task)
                continue
            key = TaskKey(framework_id, info.task_id)
            agent_id = info.agent_id
            of_agent = self._keys_of_agent
            of_framework = self._keys_of_framework
            put(self.tasks, key, task)
            put(of_agent.get(agent_id) or of_agent.setdefault(agent_id, {}), key, None)
            put(
                of_framework.get(framework_id) or of_framework.setdefault(framework_id, {}),
                key,
                None,
            )
            self._update_size(framework_id, None, task)
            job = None if task.job_instance is None else task.job_instance.job
            if job is not None and _is_postponed(task):
                add_key(self.jobs.postponed, job, key)
            on_agents[agent_id, task.state, job] += 1
            in_roles[framework_id, job, task.role, task.state, info.resources] += 1
        # Many tasks share a counter, so each counter is updated once, with their sum.
        for (agent_id, state, job), count in on_agents.items():
            add_to(self._states_on, agent_id, state, count)
            if job is not None:
                self.jobs.count_task(job, agent_id, count)
        for (framework_id, job, role, state, resources), count in in_roles.items():
            add_to(self.states_of, framework_id, state, count)
            add(self._holding_of, framework_id, count)
            held = self.held.setdefault(framework_id, {})
            amounts = resources.amounts.times(count)
            held[role] = held.get(role, NOTHING) + amounts
            if job is not None:
                change_held(self.held_by_job, job, role, added=amounts)

    def _hold(self, task: TaskRecord) -> None:
        held = self.held.setdefault(task.framework_id, {})
        amounts = self._taken_by(task).amounts
        held[task.role] = held.get(task.role, NOTHING) + amounts
        if task.job_instance is not None:
            change_held(self.held_by_job, task.job_instance.job, task.role, added=amounts)
        self._holding_of[task.framework_id] += 1
        self._count_for_job(task, 1)

    def task_of_instance(self, job: JobName, number: int) -> TaskRecord:
        """Return the task of a running instance."""
        attempt = self.jobs.instances[job][number].attempt
        return self.tasks[TaskKey(JOBS, task_id_of(job, number, attempt))]

    def replace_task(self, task: TaskRecord) -> Resources:
        """Store a changed task and return the resources that it released by terminating.

        These include the executor's resources if this was its last task.
        """
        before = self.tasks[task.key]
        has_finished = before.holds_resources and not task.holds_resources
        kept = truncate_task(task) if has_finished else task
        self.tasks[task.key] = kept
        self._update_size(task.framework_id, before, kept)
        if bool(before.reports) is not bool(task.reports):
            self._index_reports(task)
        if before.state is not task.state or _is_postponed(before) != _is_postponed(task):
            self._count(before, -1)
            self._count(task, 1)
        if before.open_range is not task.open_range:
            self._count_range(before, -1)
            self._count_range(task, 1)
        if has_finished:
            return self._release_all(task, task.latest)
        return NOTHING

    def _release_all(self, task: TaskRecord, last: StatusUpdate | None) -> Resources:
        # Leave the executor first, so that `_taken_by` includes it if this was its last task.
        if task.executor_key is not None:
            drop_key(self.tasks_of_executor, task.executor_key, task.key)
        freed = self._taken_by(task)
        self.used[task.agent_id] = self.used_on(task.agent_id) - freed
        self._release(task, freed.amounts)
        self._record_usage(task, freed, last)
        return freed

    def run_of(self, task: TaskRecord, last: StatusUpdate | None = None) -> Run:
        """Return the run of a task until now, or until its terminal update."""
        if not self.follows(FeatureGate.MEASURE_RUNS):
            return Run(task.launched_clock_ms, self.clock_ms)
        return measure_run(task, self.agents.get(task.agent_id), self.clock, last)

    def _record_usage(self, task: TaskRecord, used: Resources, last: StatusUpdate | None) -> None:
        key = self.usage_key_of(task)
        start_ms, end_ms = self.run_of(task, last)
        expired = record_usage(self.usage, key, used.amounts, start_ms, end_ms)
        is_old = start_ms < end_ms - RETENTION_DAYS * DAY_MS
        if (expired or is_old) and self.follows(FeatureGate.ARCHIVE_USAGE_BY_MONTH):
            archive_days(self.monthly_usage, expired, self.clock)
            archive_task(self.monthly_usage, key, used.amounts, (start_ms, end_ms), self.clock)

    def _index_reports(self, task: TaskRecord) -> None:
        owner, task_id = task.key
        if task.reports:
            add_key(self._with_reports_of, owner, task_id)
        elif task_id in self._with_reports_of.get(owner, ()):
            drop_key(self._with_reports_of, owner, task_id)

    def _update_size(
        self, framework_id: FrameworkId, before: TaskRecord | None, after: TaskRecord | None
    ) -> None:
        if framework_id == JOBS:
            return
        grown = extra_size_of(after) - extra_size_of(before)
        if grown:
            add(self.extra_bytes, framework_id, grown)

    def _release(self, task: TaskRecord, amounts: Resources) -> None:
        framework_id = task.framework_id
        role = task.role
        self._count_for_job(task, -1)
        add(self._holding_of, framework_id, -1)
        if task.job_instance is not None:
            change_held(self.held_by_job, task.job_instance.job, role, removed=amounts)
        held = self.held[framework_id]
        held[role] -= amounts
        if held[role].is_empty:
            del held[role]
        if not held:
            del self.held[framework_id]

    def _count(self, task: TaskRecord, by: int) -> None:
        add_to(self._states_on, task.agent_id, task.state, by)
        add_to(self.states_of, task.framework_id, task.state, by)
        if task.job_instance is not None and _is_postponed(task):
            if by > 0:
                add_key(self.jobs.postponed, task.job_instance.job, task.key)
            else:
                drop_key(self.jobs.postponed, task.job_instance.job, task.key)

    def _count_range(self, task: TaskRecord, by: int) -> None:
        if task.open_range is not None and not task.open_range.is_given_up:
            self.jobs.count_range(task.instance_id.job, task.key, task.open_range.followers, by)

    def _count_for_job(self, task: TaskRecord, by: int) -> None:
        if task.framework_id == JOBS:
            self.jobs.count_task(task.instance_id.job, task.agent_id, by)
        if task.gpu_slot:
            add_to(self.gpu_loads, task.agent_id, task.gpu_slot, by * share_in(task.info.resources))

    def _taken_by(self, task: TaskRecord) -> Resources:
        """Return the resources of the task, plus its executor's unless another task holds them."""
        return task.info.resources + self._executor_resources(task)

    def complete_task(self, task: TaskRecord) -> Resources:
        """Replace a finished task with a tombstone and return the resources that it released."""
        freed = self.drop_task(task, task.latest)
        task = replace(task, completed_ms=self.clock_ms)
        self.completed_tasks[task.key, task.fence] = truncate_task(task)
        keep_newest(self.completed_tasks, COMPLETED_TASKS_MAX)
        return freed

    def drop_task(self, task: TaskRecord, last: StatusUpdate | None) -> Resources:
        """Remove a task after its terminal update, and return the resources that it released."""
        key = task.key
        before = self.tasks.pop(key)
        self._update_size(task.framework_id, before, None)
        if before.reports:
            self._index_reports(replace(before, reports=()))
        self._count(before, -1)
        self._count_range(before, -1)
        drop_key(self._keys_of_agent, task.agent_id, key)
        drop_key(self._keys_of_framework, task.framework_id, key)
        if task.framework_id == JOBS and self._transfer_to_successor(before, last):
            return NOTHING
        if before.holds_resources:
            return self._release_all(before, last)
        return NOTHING

    def _transfer_to_successor(self, finished: TaskRecord, last: StatusUpdate | None) -> bool:
        """Transfer a task's resources to its prefetched successor; return False if it has none.

        The successor needs the same resources. If the task held none yet, the successor takes its
        position in the queue instead.
        """
        next_id = self.next_of.pop(finished.info.task_id, None)
        if finished.behind is not None:
            del self.next_of[finished.behind]
        if next_id is None:
            return False
        successor = self.tasks[TaskKey(JOBS, next_id)]
        if finished.behind is not None:
            self.next_of[finished.behind] = next_id
            self.tasks[TaskKey(JOBS, next_id)] = replace(successor, behind=finished.behind)
            return True
        assert successor.info.resources == finished.info.resources
        self.tasks[TaskKey(JOBS, next_id)] = replace(
            successor, behind=None, launched_at_ms=self.at_ms, launch_skew_ms=self.clock.skew_ms
        )
        self._record_usage(finished, finished.info.resources, last)
        return True

    def complete_framework(self, framework: FrameworkRecord) -> None:
        del self.frameworks[framework.framework_id]
        framework = replace(framework, completed_ms=self.clock_ms)
        self.completed_frameworks[framework.framework_id] = truncate_framework(framework)
        keep_newest(self.completed_frameworks, COMPLETED_FRAMEWORKS_MAX)

    def _executor_resources(self, task: TaskRecord) -> Resources:
        """Return the resources of the task's executor, unless other tasks already hold them."""
        if task.info.executor is None or task.executor_key in self.tasks_of_executor:
            return NOTHING
        return task.info.executor.resources


def _is_postponed(task: TaskRecord) -> bool:
    """Return whether the task of a job waits out a transient error, before or after its run."""
    if task.state is TaskState.RUNNING and task.latest is not None:
        return task.latest.exit_stage == ExitStage.UPLOAD_DELAYED
    return task.state is TaskState.STARTING

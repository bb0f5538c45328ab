"""Commands that start instances of jobs."""

from collections.abc import Iterable, Iterator
from itertools import repeat
from typing import Final

from msgspec.structs import replace

from trimast.master.registry.checkpoints.resumption import choose_checkpoints
from trimast.master.registry.command import Command, Commit
from trimast.master.registry.job_commands.concurrency import number_active
from trimast.master.registry.job_commands.dependencies import is_blocked
from trimast.master.registry.job_commands.ranges import claim_followers
from trimast.master.registry.job_commands.reports import can_await_successor, give_up_attempt
from trimast.master.registry.jobs.attempt_numbers import record_attempt
from trimast.master.registry.jobs.command import JobCommand, format_numbers, weight_of
from trimast.master.registry.jobs.history import version_of_attempt
from trimast.master.registry.jobs.lifecycle import is_whole_gang, stop_task
from trimast.master.registry.jobs.records import Instance, JobRecord, ReservedRoom
from trimast.master.registry.jobs.slurm_ids import assign_slurm_ids
from trimast.master.registry.jobs.version_targets import next_version
from trimast.master.registry.jobs.volumes import can_claim, claim_volumes
from trimast.master.registry.outcome import APPLIED, Applied, Outcome, refused
from trimast.master.registry.records import TaskRecord
from trimast.master.registry.state import RegistryState
from trimast.model.framework import DEFAULT_ROLE, ancestor_roles
from trimast.model.gpu_shares import (
    NO_LOADS,
    NO_SLOT,
    SlotLoads,
    has_room_in,
    share_in,
    take,
    without_share,
)
from trimast.model.ids import AgentId, JobName, TaskId, TaskKey
from trimast.model.jobs.info import JOBS, InstanceId, JobInfo, resources_of, task_of
from trimast.model.ports import number_of_ports
from trimast.model.refusal import RefusalReason
from trimast.model.releases import FeatureGate
from trimast.model.resource_syntax import Quantities
from trimast.model.resources import Resources
from trimast.model.value import Value

_CLAIMS_PER_START: Final = 50
"""So many followers cost as much as the start of one instance."""


class AgentAssignment(Value):
    """The instances to start on one agent.

    Attributes:
        numbers: The instance numbers.
        ports: The ports of all these instances, with as many per instance as the job requests.
        gpu_slots: The slot of each instance, if the job requests a share of a GPU.
        has_shared_mounts: See `MachineReport`. It decides whether the attempts hold a lease.
        whole: What the instance of an exclusive job takes there, instead of its request.
        followers: For each of `numbers`, the further members of its range; or () without ranges.
    """

    agent_id: AgentId
    numbers: tuple[int, ...]
    ports: tuple[int, ...] = ()
    gpu_slots: tuple[int, ...] = ()
    has_shared_mounts: bool = False
    whole: Resources | None = None
    followers: tuple[tuple[int, ...], ...] = ()


class StartInstances(JobCommand):
    """Starts instances of one job. The log index of this command is the fence of all tasks.

    Attributes:
        starts: At most one assignment per agent.
        version: The version to start. Instances that are to run another one keep waiting.
        role: See `LaunchTask`.
        limits: The limits under which the leader planned this; see `limits_on`.
        replaces: Running attempts on absent agents. Each is given up if its instance starts.
    """

    job: JobName
    starts: tuple[AgentAssignment, ...]
    version: int = 1
    role: str = DEFAULT_ROLE
    limits: tuple[Quantities, ...] = ()
    replaces: tuple[InstanceId, ...] = ()

    @property
    def since(self) -> int:
        if any(start.followers for start in self.starts):
            return FeatureGate.RANGES
        if any(start.has_shared_mounts for start in self.starts):
            return FeatureGate.LEASES_FOLLOW_MOUNTS
        if any(start.whole for start in self.starts):
            return FeatureGate.EXCLUSIVE_AGENTS
        return FeatureGate.KEEP_ATTEMPTS_UNTIL_SUCCESSOR if self.replaces else self.SINCE

    @property
    def numbers(self) -> tuple[int, ...]:
        return tuple(number for start in self.starts for number in start.numbers)

    def apply(self, state: RegistryState, commit: Commit) -> Outcome:
        """Start the instances that fit on their agent; the others keep waiting."""
        job = state.jobs.records.get(self.job)
        if job is None:
            return refused(RefusalReason.JOB_UNKNOWN, self.job)
        planned = job.at_version(self.version)
        if planned.version != self.version or not _may_start(state, job, self.limits):
            return refused(RefusalReason.NOTHING_TO_DO, f"{self.job} cannot start instances now")
        if job.info.policy.is_gang and not _starts_whole_gang(state, planned, self):
            detail = f"{self.job} starts all of its instances together, or none"
            return refused(RefusalReason.NOT_ENOUGH_RESOURCES, detail)
        started: list[TaskRecord] = []
        job, waiting = open_instances(state, job, sorted(self.numbers))
        waiting = {
            number: instance
            for number, instance in waiting.items()
            if next_version(state.jobs, self.job, number) == self.version
        }
        replaced = {old.number for old in self.replaces if can_await_successor(state, old)}
        active = number_active(state, job.info) - len(replaced)
        slots = max(0, job.info.policy.max_parallel - active)
        for assignment in self.starts:
            due = [n for n in assignment.numbers if n in waiting or n in replaced]
            del due[slots - len(started) :]
            followers = dict(zip(assignment.numbers, assignment.followers, strict=False))
            # `_places_with_room` stops when the agent is full, so the other instances keep waiting.
            for number, (ports, gpu_slot) in zip(
                due, _places_with_room(state, planned.info, assignment), strict=False
            ):
                if not can_claim(state, planned.info, number, assignment.agent_id):
                    continue
                instance = waiting.pop(number, None)
                if instance is None:
                    replaced.remove(number)
                    job, instance = _give_up_predecessor(state, job, number)
                task = start_attempt(
                    state,
                    job,
                    number,
                    instance=instance,
                    agent_id=assignment.agent_id,
                    commit=commit,
                    ports=ports,
                    role=self.role,
                    gpu_slot=gpu_slot,
                    has_shared_mounts=assignment.has_shared_mounts,
                    whole=assignment.whole,
                )
                claim_volumes(state, planned.info, task)
                if followers.get(number):
                    job, task = claim_followers(state, job, task, followers[number])
                started.append(task)
                job = with_attempt(job, task)
        choose_checkpoints(state, job, started)
        state.jobs.put(job, commit.at_ms)
        return Applied(tasks=tuple(started))

    def __str__(self) -> str:
        return f"start instances {format_numbers(self.numbers)} of job {self.job}"

    @property
    def weight(self) -> int:
        ranges = (followers for start in self.starts for followers in start.followers)
        return weight_of(len(self.numbers) + sum(map(len, ranges)) // _CLAIMS_PER_START)


def _give_up_predecessor(
    state: RegistryState, job: JobRecord, number: int
) -> tuple[JobRecord, Instance]:
    """End the running attempt of an instance, and return the job and the waiting instance."""
    running = state.jobs.instances[job.info.name][number]
    task = state.task_of_instance(job.info.name, number)
    stop_task(state, task.info.task_id)
    job = give_up_attempt(state, job, number, running, task)
    return job, state.jobs.instances[job.info.name][number]


def limits_on(state: RegistryState, role: str) -> tuple[Quantities, ...]:
    """Return the limits of a role and its ancestors.

    Only the leader knows how much of them offers and proposals take. So a start carries the limits
    that it was checked against, and is refused if they have changed since.
    """
    if not state.roles:
        return ()
    records = (state.roles.get(name) for name in (role, *ancestor_roles(role)))
    return tuple(record.limit for record in records if record is not None and record.limit.each)


def _may_start(state: RegistryState, job: JobRecord, limits: tuple[Quantities, ...]) -> bool:
    is_stopped = job.held or job.cancelled or job.schedule or is_blocked(state, job)
    return not is_stopped and limits == limits_on(state, job.info.policy.role)


def _spare_slots(state: RegistryState, job: JobInfo, agent_id: AgentId) -> int:
    """Return how many more instances the job may have on an agent. It is negative if too many."""
    agent = state.agents.get(agent_id)
    if agent is None or not agent.rules.accepts_tasks:
        return -1
    if not agent.satisfies(job) or not agent.admits(job):
        return -1
    if job.policy.max_per_agent is None:
        return job.count
    return job.policy.max_per_agent - state.jobs.running_on(job.name)[agent_id]


def _starts_whole_gang(state: RegistryState, job: JobRecord, command: StartInstances) -> bool:
    """Return whether the command covers all instances of the job and all of them fit."""
    return is_whole_gang(state.jobs, job, command.numbers) and all(
        len(list(_places_with_room(state, job.info, assignment))) == len(assignment.numbers)
        for assignment in command.starts
    )


def start_attempt(
    state: RegistryState,
    job: JobRecord,
    number: int,
    instance: Instance,
    agent_id: AgentId,
    commit: Commit,
    ports: tuple[int, ...],
    role: str,
    behind: TaskId | None = None,
    gpu_slot: int = NO_SLOT,
    *,
    has_shared_mounts: bool = False,
    whole: Resources | None = None,
) -> TaskRecord:
    job = job.at_version(next_version(state.jobs, job.info.name, number))
    if instance.version != job.version:  # Earlier failures say nothing about this one.
        instance = replace(
            instance, failures=0, forgiven=0, avoid=(), proven_index=0, oldest_adoptable=None
        )
    attempt = max(instance.attempt + 1, job.first_attempt)
    record_attempt(state, job, attempt)
    running = replace(
        instance,
        attempt=attempt,
        is_running=True,
        stopping=None,
        version=job.version,
        target=0,
        is_prefetched=behind is not None,
    )
    state.jobs.set_instance(job.info.name, number, running)
    sized = job.info if whole is None else job.info.with_resources(whole)
    task = TaskRecord(
        JOBS,
        task_of(sized, number, attempt, agent_id, ports),
        fence=commit.index,
        launched_at_ms=commit.at_ms,
        launch_skew_ms=commit.skew_ms,
        role=role,
        behind=behind,
        job_instance=InstanceId(job.info.name, number, attempt),
        gpu_slot=gpu_slot,
        has_shared_mounts=has_shared_mounts,
    )
    state.add_task(task)
    if ports:
        state.agents[agent_id] = replace(state.agents[agent_id], last_port=ports[-1])
    return task


def with_attempt(job: JobRecord, task: TaskRecord) -> JobRecord:
    attempt = task.instance_id.attempt
    if attempt <= job.highest_attempt:
        return job
    return replace(job, highest_attempt=attempt)


def can_skip_ahead(job: JobRecord) -> bool:
    """Return whether a new instance may start before those with lower numbers, as a probe does."""
    return not job.info.policy.is_service and not job.has_mixed_versions


def open_instances(
    state: RegistryState, job: JobRecord, numbers: Iterable[int]
) -> tuple[JobRecord, dict[int, Instance]]:
    """Open these instances, and return the updated job and the instances that may start.

    Args:
        numbers: Instance numbers in ascending order, because new instances open sequentially.
    """
    name = job.info.name
    job = assign_slurm_ids(state, job)
    waiting: dict[int, Instance] = {}
    claimed = state.jobs.claimed.get(name, 0)
    for number in numbers:
        if claimed >> number & 1:
            continue
        instance = state.jobs.instance(name, number)
        if instance is None:
            if job.again >> number & 1 and number < job.info.count:
                job = replace(job, again=job.again & ~(1 << number))
                if job.info.policy.is_service:
                    # The instance's own counter was dropped when it closed.
                    job = job.starting_at(job.highest_attempt + 1)
            elif number == job.first_new < job.info.count:
                job = replace(job, next=number + 1)
            elif job.is_unstarted(number) and can_skip_ahead(job):
                job = replace(job, next=number + 1, again=job.unstarted_below(number))
            else:
                continue  # It has a result.
            instance = Instance(attempt=job.first_attempt - 1, is_running=False)
            if job.has_mixed_versions:
                instance = replace(instance, target=next_version(state.jobs, name, number))
            state.jobs.set_instance(name, number, instance)
        if not instance.is_running and number < job.info.count:
            waiting[number] = instance
    return job, waiting


def _places_with_room(
    state: RegistryState, job: JobInfo, assignment: AgentAssignment
) -> Iterator[tuple[tuple[int, ...], int]]:
    """Yield the ports and GPU slot of each instance for as long as the agent has room for it."""
    count = min(len(assignment.numbers), _spare_slots(state, job, assignment.agent_id))
    if count <= 0:
        return
    if assignment.whole is not None:
        job = job.with_resources(assignment.whole)
    free = state.total_on(assignment.agent_id) - state.taken_on(assignment.agent_id)
    share = share_in(job.run.template.resources)
    if not (job.run.ports or share):
        yield from repeat(((), NO_SLOT), free.times_covered(job.run.template.resources, count))
        return
    loads: SlotLoads = dict(state.gpu_loads.get(assignment.agent_id, NO_LOADS))
    slots = assignment.gpu_slots[:count] if share else (NO_SLOT,) * count
    for position, slot in enumerate(slots):
        ports = assignment.ports[position * job.run.ports :][: job.run.ports]
        needed = resources_of(job, ports)
        if number_of_ports(needed) < job.port_count or not free.covers(without_share(needed)):
            return
        if share and not has_room_in(slot, share, free, loads):
            return
        free, loads = take(needed, slot, free, loads)
        yield ports, slot


# Prefetching: no leader of this release proposes it, but logs and rolling upgrades still have it.
#
# A prefetched instance is queued behind another task of its job, and uses no resources while it
# waits. When that task finishes, the instance takes over its resources.


class PrefetchQueue(Value):
    """Instances that are queued behind one task.

    Attributes:
        behind: A task of the job. The first instance starts when this task finishes.
        numbers: The instance numbers, in start order.
    """

    behind: TaskId
    numbers: tuple[int, ...]


class PrefetchInstances(JobCommand):
    """Prefetches instances of one job. Its log index is their fence, as in `StartInstances`."""

    job: JobName
    lines: tuple[PrefetchQueue, ...]
    role: str = DEFAULT_ROLE
    limits: tuple[Quantities, ...] = ()

    @property
    def numbers(self) -> tuple[int, ...]:
        return tuple(number for line in self.lines for number in line.numbers)

    def apply(self, state: RegistryState, commit: Commit) -> Outcome:
        """Prefetch the instances whose queue position is still available; the rest keep waiting."""
        job = state.jobs.records.get(self.job)
        if job is None:
            return refused(RefusalReason.JOB_UNKNOWN, self.job)
        is_too_many = number_active(state, job.info) > job.info.policy.max_parallel
        if is_too_many or not (can_prefetch(job.info) and _may_start(state, job, self.limits)):
            return refused(RefusalReason.NOTHING_TO_DO, f"{self.job} cannot prefetch instances now")
        prefetched: list[TaskRecord] = []
        job, waiting = open_instances(state, job, sorted(self.numbers))
        for line in self.lines:
            last = state.tasks.get(TaskKey(JOBS, line.behind))
            for number in line.numbers:
                if last is None or number not in waiting or not _is_queue_tail(state, job, last):
                    break
                agent_id = last.agent_id
                behind = last.info.task_id
                last = start_attempt(
                    state,
                    job,
                    number,
                    instance=waiting.pop(number),
                    agent_id=agent_id,
                    commit=commit,
                    ports=(),
                    role=self.role,
                    behind=behind,
                    has_shared_mounts=last.has_shared_mounts,
                )
                prefetched.append(last)
                job = with_attempt(job, last)
        state.jobs.put(job, commit.at_ms)
        return Applied(tasks=tuple(prefetched))

    def __str__(self) -> str:
        return f"prefetch instances {format_numbers(self.numbers)} of job {self.job}"

    @property
    def weight(self) -> int:
        return weight_of(len(self.numbers))


def can_prefetch(job: JobInfo) -> bool:
    """Return whether the job's instances can take over each other's resources.

    They must all need the same resources, with no ports, GPUs or volumes of their own. Containers
    start too slowly to benefit. If an agent is lost, nobody knows which prefetched instances had
    started. A prefetched instance would miss a change of its secrets, or a move of its checkpoint.
    """
    container = job.run.template.container
    has_image = container is not None and container.image is not None
    has_own = bool(
        job.port_count or job.run.secrets or job.run.template.resources.scalar_milli("gpus")
    )
    return not (
        job.policy.is_service
        or job.policy.is_gang
        or job.policy.is_at_most_once
        or job.policy.is_exclusive
        or has_own
        or has_image
        or job.run.claims
        or job.run.checkpoint
    )


def _is_queue_tail(state: RegistryState, job: JobRecord, task: TaskRecord) -> bool:
    """Return whether an instance of the job can be prefetched behind this task."""
    return (
        _spare_slots(state, job.info, task.agent_id) >= 0
        and task.kill is None
        and task.fence > job.index
        and task.instance_id.job == job.info.name
        and task.info.task_id not in state.next_of
        # The successor takes over the resources, which differ between versions.
        and version_of_attempt(job, task.instance_id.attempt) == job.version
    )


class RecordReservation(Command):
    """Stores the room that is reserved for a job, so that a new leader keeps others out of it.

    Attributes:
        rooms: The room on each agent; none once it is used or given up.
    """

    job: JobName
    rooms: tuple[ReservedRoom, ...]

    def apply(self, state: RegistryState, commit: Commit) -> Outcome:
        job = state.jobs.records.get(self.job)
        if job is None:
            return refused(RefusalReason.JOB_UNKNOWN, f"there is no job {self.job}")
        state.jobs.put(replace(job, reserved=self.rooms), commit.at_ms)
        return APPLIED

    def __str__(self) -> str:
        return f"reserve room on {len(self.rooms)} agents for job {self.job}"

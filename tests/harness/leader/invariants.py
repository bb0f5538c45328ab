"""The invariants of job scheduling. They are computed from the tasks, without the scheduler's code.

See docs/explanations/scheduling.md for their definitions.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Sequence
from typing import NamedTuple

from tests.harness.leader.rule_invariants import is_admitted, is_within, list_uses, rules_left
from trimast.master.leader.scheduler import starts as scheduling
from trimast.master.leader.state import LeaderState
from trimast.master.registry.clock import ClusterMs
from trimast.master.registry.job_commands.reports import StopInstances
from trimast.master.registry.job_commands.starts import StartInstances
from trimast.master.registry.jobs.bit_sets import bits_of
from trimast.master.registry.jobs.records import Instance, JobRecord, JobState, StopReason
from trimast.master.registry.jobs.version_targets import next_version, split_by_version
from trimast.master.registry.records import AgentState, JobVolume, TaskRecord
from trimast.master.registry.services.surges import SurgeInstances
from trimast.master.registry.state import RegistryState
from trimast.model.container import Network
from trimast.model.ids import AgentId, JobName, TaskKey
from trimast.model.jobs.choices import Strategy
from trimast.model.jobs.info import JOBS, JobInfo, has_writable_volume, host_volumes_of, task_id_of
from trimast.model.jobs.volumes import VolumeKey
from trimast.model.ports import number_of_ports
from trimast.model.resources import Resources, total_of
from trimast.model.task_lifecycle import TaskState

VOLUNTARY = {StopReason.UPDATED, StopReason.RESTARTED, StopReason.DRAINED}


class Violation(AssertionError):
    """An invariant does not hold. The message begins with its name."""


def require(holds: object, invariant: str, detail: object) -> None:
    if not holds:
        raise Violation(f"{invariant}: {detail}")


def holding(registry: RegistryState) -> list[TaskRecord]:
    return [task for task in registry.tasks.values() if task.holds_resources]


def of_job(tasks: Iterable[TaskRecord], job: JobInfo) -> list[TaskRecord]:
    return [t for t in tasks if t.framework_id == JOBS and t.instance_id.job == job.name]


def current(registry: RegistryState, tasks: Iterable[TaskRecord], job: JobInfo) -> int:
    """Count the tasks of a job, without those that were replaced on a lost agent."""
    ids = (task.instance_id for task in of_job(tasks, job))
    found = ((each, registry.jobs.instance(each.job, each.number)) for each in ids)
    return sum(
        bool(i and i.is_running and i.attempt == each.attempt) or registry.jobs.is_outgoing(each)
        for each, i in found
    )


def quota_left(
    registry: RegistryState, job: JobInfo, used: Iterable[tuple[str, Resources]]
) -> float:
    """Return how many more instances the limits allow. It is negative if one is exceeded."""
    used, left = list(used), float("inf")
    for name, role in registry.roles.items():
        for limit in role.limit.each if is_within(job.policy.role, name) else ():
            if needed := job.run.template.resources.scalar_milli(limit.name):
                taken = sum(r.scalar_milli(limit.name) for at, r in used if is_within(at, name))
                left = min(left, (limit.milli - taken) // needed)
    return left


def charged(registry: RegistryState, tasks: Iterable[TaskRecord]) -> list[tuple[str, Resources]]:
    """Return the roles and resources of the tasks. Unreachable ones count against no quota."""
    reachable = {a for a, agent in registry.agents.items() if agent.state is AgentState.ACTIVE}
    return [(task.role, task.info.resources) for task in tasks if task.agent_id in reachable]


def _is_awaited(registry: RegistryState, task: TaskRecord) -> bool:
    """Return whether an attempt on an unreachable agent has no successor, so it keeps its quota."""
    if task.framework_id != JOBS or registry.agents[task.agent_id].state is AgentState.ACTIVE:
        return False
    job = registry.jobs.records.get(task.instance_id.job)
    return job is not None and bool(current(registry, [task], job.info))


def given_up_agents(registry: RegistryState, missing: Collection[AgentId] = ()) -> set[AgentId]:
    """Return the absent agents with an abandoned attempt. Quotas need not count their tasks.

    Args:
        missing: The agents that the leader misses. It stores their absence only a second later.
    """
    agents: set[AgentId] = set()
    for task in holding(registry):
        is_absent = task.agent_id in missing or registry.agents[task.agent_id].absence is not None
        if task.framework_id != JOBS or not is_absent:
            continue
        job = registry.jobs.records.get(task.instance_id.job)
        if job is None or not current(registry, [task], job.info):
            agents.add(task.agent_id)
    return agents


def check_limits(registry: RegistryState, started: Iterable[TaskRecord], since: int = 0) -> None:
    """Check tasks that a command has just started.

    Args:
        since: Older tasks do not count against quotas, because an agent has returned with them.
    """
    tasks = holding(registry)
    for task in started:
        name = task.instance_id.job
        version = registry.jobs.instances[name][task.instance_id.number].version
        job = registry.jobs.records[name].at_version(version).info
        agent = registry.agents[task.agent_id]
        on_agent = [each for each in tasks if each.agent_id == task.agent_id]
        used = total_of(each.info.resources for each in on_agent)
        given_up = given_up_agents(registry)
        counted = [t for t in tasks if t.agent_id not in given_up and t.fence > since]
        recent = charged(registry, counted)
        for holds, limit in (
            (current(registry, tasks, job) <= job.policy.max_parallel, "max_parallel"),
            (len(of_job(on_agent, job)) <= (job.policy.max_per_agent or 999), "max_per_agent"),
            (
                all(each.accepts(agent.attributes) for each in job.policy.constraints),
                "constraints",
            ),
            (agent.info.resources.covers(used), "the agent's resources"),
            (_fits_devices(agent.info.resources, on_agent), "the agent's GPUs"),
            (quota_left(registry, job, recent) >= 0, "a quota"),
            (rules_left(registry, job, list_uses(registry, counted)) >= 0, "a rule"),
            (is_admitted(agent, job, task.launched_clock_ms), "a rule of its agent"),
        ):
            require(holds, "limits", f"{task.info.task_id} violates {limit}")


def _fits_devices(total: Resources, tasks: list[TaskRecord]) -> bool:
    """Return whether each share is on one GPU, beside nothing but shares that fit there too."""
    loads = sum_loads(tasks)
    whole = sum(task.info.resources.scalar_milli("gpus") for task in tasks if not task.gpu_slot)
    has_slots = all(
        bool(task.gpu_slot) == bool(task.info.resources.scalar_milli("gpus") % 1000)
        for task in tasks
    )
    is_overloaded = any(load > 1000 for load in loads.values())
    has_devices = whole + 1000 * len(loads) <= total.scalar_milli("gpus")
    return has_slots and has_devices and not is_overloaded


def sum_loads(tasks: Iterable[TaskRecord]) -> Counter[int]:
    """Return the thousandths in each GPU slot, given the tasks of one agent."""
    loads = Counter[int]()
    for task in tasks:
        if task.gpu_slot:
            loads[task.gpu_slot] += task.info.resources.scalar_milli("gpus")
    return loads


def promised_loads(state: LeaderState, agent_id: AgentId) -> Counter[int]:
    """Return the loads that go with the free resources of the ledger."""
    tasks = (task for task in state.registry.tasks_of_agent(agent_id) if task.holds_resources)
    return sum_loads(tasks) + state.jobs.starts.gpu_loads.get(agent_id, Counter())


def check_claims(registry: RegistryState) -> None:
    """Check that only unstarted instances are followers, each of one range whose task is wanted."""
    for name, keys in registry.jobs.ranges.items():
        tasks = [registry.tasks[key] for key in keys]
        numbers = [n for task in tasks if task.open_range for n in task.open_range.followers]
        claimed = bits_of(numbers)
        require(len(numbers) == claimed.bit_count(), "claims", f"{name} has a follower twice")
        require(claimed == registry.jobs.claimed[name], "claims", f"{name} has a wrong index")
        require(not claimed & ~registry.jobs.records[name].again, "claims", f"{name} has run one")
        require(all(map(registry.is_awaited, tasks)), "claims", f"{name} has given a range up")


def check_results(registry: RegistryState, starts: Counter[tuple[str, int]]) -> None:
    """Check the results of instances against the number of their processes."""
    wanted = [t for t in registry.tasks.values() if t.framework_id == JOBS and t.kill is None]
    for name, job in registry.jobs.records.items():
        instances = registry.jobs.instances.get(name, {})
        own = of_job(wanted, job.info)
        require(current(registry, own, job.info) == len(own), "limits", f"{name} has stray tasks")
        for number in range(job.next):
            count, instance = starts[name, number], instances.get(number)
            if job.info.policy.is_at_most_once:
                require(count <= 1, "at most once", f"{name}.{number} has started {count} times")
            elif job.failed >> number & 1 or (instance is not None and instance.failures):
                require(count, "no false failures", f"{name}.{number} has never started")


def ready_agents(state: LeaderState) -> Iterator[AgentId]:
    for agent_id, agent in state.registry.agents.items():
        if agent.drain is None and state.agents.active_link(agent_id) is not None:
            yield agent_id


def room_on(
    state: LeaderState,
    job: JobInfo,
    agent_id: AgentId,
    free: Resources,
    running: int,
    loads: Counter[int],
) -> int:
    """Return how many more instances an agent allows beside those that are running there."""
    agent = state.registry.agents[agent_id]
    if not all(each.accepts(agent.attributes) for each in job.policy.constraints):
        return 0
    if not is_admitted(agent, job, state.clock_ms(state.clock.now_ms)):
        return 0
    link = state.agents.link_of[agent_id]
    container = job.run.template.container
    if (host_volumes_of(job.run.template) and not link.volume_roots) or (
        container is not None and container.network is Network.BRIDGE and not link.can_bridge
    ):
        return 0
    most = (job.policy.max_per_agent or 999) - running
    static = job.port_count - job.run.ports
    most = min(most, (number_of_ports(free) - static) // job.run.ports) if job.run.ports else most
    if gpus := job.run.template.resources.scalar_milli("gpus"):
        gaps = [1000 - load for load in loads.values() if load]
        unused = (free.scalar_milli("gpus") - sum(gaps)) // 1000
        if gpus < 1000:
            most = min(most, sum(gap // gpus for gap in gaps + [1000] * unused))
        else:
            most = min(most, 1000 * unused // gpus)
    return max(0, free.times_covered(job.run.template.resources, most))


def room_for(
    state: LeaderState,
    job: JobInfo,
    tasks: list[TaskRecord],
    *,
    offers: bool,
    barred: Collection[AgentId] = (),
) -> float:
    """Return how many instances the agents and quotas allow beside these tasks and the offers."""
    registry, room = state.registry, 0
    offered = [each.offer for each in state.ledger.open_offers.values() if offers]
    for agent_id in set(ready_agents(state)).difference(barred):
        here = [task for task in tasks if task.agent_id == agent_id]
        taken = [task.info.resources for task in here]
        taken += [each.resources for each in offered if each.agent_id == agent_id]
        free = registry.agents[agent_id].info.resources
        free = free - total_of(taken) if taken else free
        room += room_on(state, job, agent_id, free, len(of_job(here, job)), sum_loads(here))
    used = charged(registry, tasks) + [(each.role, each.resources) for each in offered]
    used += [(task.role, task.info.resources) for task in tasks if _is_awaited(registry, task)]
    allowed = rules_left(registry, job, list_uses(registry, tasks))
    return min(room, quota_left(registry, job, used), allowed)


def check_strategy(
    state: LeaderState,
    start: StartInstances,
    earlier: Sequence[StartInstances],
    reserved: Collection[AgentId],
) -> None:
    """Check that a proposed start has passed over no better agent, whoever else is waiting.

    Args:
        earlier: The other starts in flight.
        reserved: The agents that had a reservation before or after the start was proposed.
    """
    registry = state.registry
    job = registry.jobs.records[start.job].at_version(start.version).info
    if has_writable_volume(job.run.template) or job.run.claims:
        return  # Its instances return to their data.
    running = Counter(task.agent_id for task in of_job(holding(registry), job))
    for on in (on for each in (*earlier, start) if each.job == job.name for on in each.starts):
        running[on.agent_id] += len(on.numbers)
    failing = state.jobs.failing.of(job.name)
    spare = [
        each
        for each in ready_agents(state)
        if each not in failing
        and each not in reserved
        and each not in kept_for_others(registry, job)
        and room_on(
            state,
            job,
            each,
            state.ledger.accounts[each].free,
            running[each],
            promised_loads(state, each),
        )
    ]
    instances = registry.jobs.instances.get(job.name, {})
    if any(instances[number].is_spreading for number in start.numbers if number in instances):
        return  # `check_spreading` has checked its agent.
    avoided = {number: each.avoid for number, each in instances.items() if each.avoid}
    for on in (on for on in start.starts if on.agent_id not in failing):
        kinds = _count_scarce(registry, on.agent_id)
        shunned = {each for agents in avoided.values() for each in agents}
        better = [each for each in set(spare) - shunned if _count_scarce(registry, each) < kinds]
        require(not better, "strategy", f"{job.name} wastes {on.agent_id} and not {better}")
        if job.policy.strategy is Strategy.SPREAD and avoided.keys().isdisjoint(start.numbers):
            alike = [each for each in spare if _count_scarce(registry, each) <= kinds]
            better = [each for each in alike if running[each] < running[on.agent_id] - 1]
            require(not better, "strategy", f"{job.name} crowds {on.agent_id} and not {better}")
        for number in () if job.policy.is_gang else on.numbers:
            if on.agent_id in avoided.get(number, ()):
                better = [each for each in spare if each not in avoided[number]]
                detail = f"{job.name}.{number} returns to {on.agent_id} and not to {better}"
                require(not better, "strategy", detail)


def check_spreading(state: LeaderState, surge: SurgeInstances) -> None:
    """Check that a proposed move is the only one, and makes a healthy service more even."""
    registry = state.registry
    job = registry.jobs.records[surge.job]
    tasks = [task for task in of_job(holding(registry), job.info) if task.kill is None]
    is_serving = all(task.state is TaskState.RUNNING for task in tasks)
    is_alone = len(surge.numbers) == 1 and len(tasks) == job.info.count and job.progress is None
    require(is_serving and is_alone, "spreading", f"{surge} disturbs other changes")
    running = Counter(task.agent_id for task in of_job(holding(registry), job.info))
    source = registry.task_of_instance(surge.job, surge.numbers[0]).agent_id
    (target,) = state.jobs.reservations.by_job[surge.job].agents
    require(running[target] + 1 < running[source], "spreading", f"{surge} gains nothing")


def _count_scarce(registry: RegistryState, agent_id: AgentId) -> int:
    scalars = registry.agents[agent_id].info.resources.scalars
    return sum(name not in ("cpus", "mem", "disk") for name, _ in scalars)


def check_availability(state: LeaderState, stop: StopInstances, clock_ms: ClusterMs) -> None:
    """Check a stop that the leader proposes."""
    registry = state.registry
    job = registry.jobs.records[stop.job]
    if not job.info.policy.is_service or stop.reason not in VOLUNTARY or job.cancelled:
        return
    if job.info.policy.is_gang and stop.reason is StopReason.RESTARTED:
        return  # A user has asked to stop all instances at once.
    instances = registry.jobs.instances[stop.job]
    numbers = list(instances) if job.info.policy.is_gang else stop.numbers
    ids = [task_id_of(stop.job, number, instances[number].attempt) for number in numbers]
    stopped = [
        registry.tasks[key] for each in ids if (key := TaskKey(JOBS, each)) in registry.tasks
    ]
    drains = [registry.agents[task.agent_id].drain for task in stopped]
    if any(d and d.deadline_ms is not None and d.deadline_ms <= clock_ms for d in drains):
        return
    _check_minimum(registry, job.info, stop)
    job = job.at_version(stop.version or next_version(registry.jobs, stop.job, stop.numbers[0]))
    wanted = sum(number < job.info.count for number in numbers)
    stopping = [task for task in of_job(holding(registry), job.info) if task.kill is not None]
    others = [task for task in holding(registry) if task not in stopped and task not in stopping]
    # As in `check_limits`, the replacement may use the quota of an agent that was given up.
    given_up = given_up_agents(registry).difference(ready_agents(state))
    others = [task for task in others if task.agent_id not in given_up]
    barred = _agents_without_data(registry, job.info, numbers)
    room = room_for(state, job.info, others, offers=False, barred=barred)
    require(not wanted or room >= wanted, "availability", f"{stop}, with room for {room}")


def _check_minimum(registry: RegistryState, job: JobInfo, stop: StopInstances) -> None:
    """Check that a stop which takes an instance out of service keeps `max_unavailable`."""
    instances = registry.jobs.instances[job.name]
    serving = [
        task.instance_id
        for task in of_job(holding(registry), job)
        if task.kill is None and registry.state_of(task) is TaskState.RUNNING
        if task.info.health_check is None or (task.latest and task.latest.healthy)
        if task.instance_id.number < job.count
    ]
    left = {
        attempt.number
        for attempt in serving
        if attempt.number not in stop.numbers or registry.jobs.is_outgoing(attempt)
    }
    if job.policy.is_gang or left == {attempt.number for attempt in serving}:
        return
    down = set(range(job.count)) - left
    allowed = job.policy.max_unavailable
    if allowed is None:
        allowed = job.policy.update.max_parallel
        for number in down - set(stop.numbers):
            latest = registry.jobs.attempts.latest(job.name, number)
            if number not in instances or (latest is not None and latest.is_success):
                down.remove(number)
    require(len(down) <= allowed, "minimum", f"{stop} leaves {sorted(down)} down")


def check_unproven(registry: RegistryState) -> None:
    """Check that at most `max_parallel` instances try a version."""
    for name, job in registry.jobs.records.items():
        if job.good is None or job.progress is None:
            continue
        if job.progress.began_empty or job.info.policy.is_gang:
            continue
        trying = [
            number
            for number, instance in registry.jobs.instances.get(name, {}).items()
            if instance.is_running and not instance.stopping
            if instance.version == job.version and not instance.proven_index
        ]
        is_allowed = len(trying) <= job.info.policy.update.max_parallel
        require(is_allowed, "unproven versions", f"{trying} of {name} try version {job.version}")


def list_rollouts(registry: RegistryState) -> list[JobName]:
    """Return the services with an update or a restart that has to end by itself."""
    jobs = (job for job in registry.jobs.records.values() if not job.is_rollout_paused)
    return [job.info.name for job in jobs if job.is_updating or job.progress]


def _waiting(registry: RegistryState, job: JobRecord) -> dict[int, Instance]:
    """Return the open instances that wait to start `job.version`."""
    name = job.info.name
    return {
        number: instance
        for number, instance in registry.jobs.instances.get(name, {}).items()
        if not instance.is_running and number < job.info.count
        if next_version(registry.jobs, name, number) == job.version
    }


def _has_unstarted(registry: RegistryState, job: JobRecord) -> bool:
    if not job.unstarted:
        return False
    return next_version(registry.jobs, job.info.name, next(job.never_tried)) == job.version


def all_versions(registry: RegistryState) -> Iterator[JobRecord]:
    for job in registry.jobs.records.values():
        yield from split_by_version(registry.jobs, job)


def is_due(registry: RegistryState, job: JobRecord, before_ms: int) -> bool:
    """Return whether the job itself wants to start an instance, on any agent."""
    jobs, info = registry.jobs, job.info
    if job.held or job.cancelled or job.schedule or job.ended_at_ms is not None:
        return False
    for dependency in () if job.next else info.policy.after:
        other = jobs.records.get(dependency.job)
        if other is None:
            continue
        outcome = jobs.find_outcome(other, dependency.number)
        if outcome is None or not (dependency.may_fail or outcome is JobState.DONE):
            return False
    waiting = _waiting(registry, job)
    due = [each for each in waiting.values() if each.not_before_ms <= before_ms]
    running = current(registry, holding(registry), info)
    if info.policy.is_gang:
        return not (running or jobs.is_copying(job)) and len(due) == len(waiting)
    if running and _is_in_first_pull(registry, job):
        return False  # The other instances need the digest that this pull finds.
    return running < info.policy.max_parallel and bool(_has_unstarted(registry, job) or due)


def _is_in_first_pull(registry: RegistryState, job: JobRecord) -> bool:
    """Return whether a new job names its image by a tag, and none of its attempts has run yet."""
    if job.newest_version > 1 or job.done or all(pin.has_run for pin in job.image_pins):
        return False
    reports = (task.latest for task in of_job(holding(registry), job.info))
    return not any(report and report.state is TaskState.RUNNING for report in reports)


def is_choosy(registry: RegistryState, job: JobRecord, before_ms: int, patience_ms: float) -> bool:
    """Return whether all due instances may still be waiting for an agent that they do not avoid."""
    return not (_has_unstarted(registry, job) or job.info.policy.is_gang) and all(
        each.not_before_ms + (patience_ms if each.avoid else 0) > before_ms
        for each in _waiting(registry, job).values()
    )


def can_start(
    state: LeaderState,
    job: JobInfo,
    tasks: list[TaskRecord],
    *,
    offers: bool,
    barred: Collection[AgentId] = (),
) -> bool:
    room = room_for(state, job, tasks, offers=offers, barred=barred)
    return room >= (job.count if job.policy.is_gang else 1)


def _volumes_of(registry: RegistryState, job: JobInfo, number: int) -> list[JobVolume]:
    owner = registry.jobs.records[job.name].owner
    keys = (VolumeKey(owner, claim.name, number) for claim in job.run.claims)
    return [registry.job_volumes[key] for key in keys if key in registry.job_volumes]


def _agents_without_data(
    registry: RegistryState, job: JobInfo, numbers: Iterable[int]
) -> set[AgentId]:
    """Return the agents that have neither the data of one of these instances, nor room for it."""
    barred = set(registry.agents)
    has_new = False
    for number in numbers:
        volumes = _volumes_of(registry, job, number)
        if volumes:
            barred.discard(volumes[0].agent_id)
        else:
            has_new = True
    if has_new:
        return {agent_id for agent_id in barred if not _fits_new_volumes(registry, job, agent_id)}
    return barred


def _fits_new_volumes(registry: RegistryState, job: JobInfo, agent_id: AgentId) -> bool:
    volumes = registry.job_volumes.values()
    used_mib = sum(volume.size_mib for volume in volumes if volume.agent_id == agent_id)
    needed_mib = sum(claim.size_mib for claim in job.run.claims)
    disk_milli = registry.agents[agent_id].info.resources.scalar_milli("disk")
    return 1000 * (used_mib + needed_mib) <= disk_milli


def barred_by_volumes(registry: RegistryState, job: JobRecord, before_ms: int) -> set[AgentId]:
    """Return the agents on which their volumes let none of the due instances start."""
    if not job.info.run.claims:
        return set()
    waiting = _waiting(registry, job)
    due = [number for number, instance in waiting.items() if instance.not_before_ms <= before_ms]
    if _has_unstarted(registry, job):
        due.extend(job.never_tried)
    alive = {task.job_instance for task in registry.tasks.values()}
    without_writer = [
        number
        for number in due
        if alive.isdisjoint(volume.last_user for volume in _volumes_of(registry, job.info, number))
    ]
    return _agents_without_data(registry, job.info, without_writer)


def kept_for_others(registry: RegistryState, job: JobInfo) -> set[AgentId]:
    """Return the agents that keep room for another service that waits for its data there."""
    return {
        volume.agent_id
        for other in registry.jobs.records.values()
        if other.info.run.claims and other.info.policy.is_service
        if other.info.name != job.name and not other.cancelled
        for number in (*registry.jobs.waiting.get(other.info.name, ()), *other.never_tried)
        for volume in _volumes_of(registry, other.info, number)
    }


class Stall(NamedTuple):
    """A state that violates work conservation or progress, unless the leader resolves it soon."""

    invariant: str
    job: JobName
    detail: str


def find_stalls(state: LeaderState, before_ms: int, *, offers: bool) -> Iterator[Stall]:
    """Examine a leader without proposals in flight that should have started what was due.

    Args:
        offers: Whether open offers count as used resources.
    """
    registry, tasks = state.registry, holding(state.registry)
    due = [job for job in all_versions(registry) if is_due(registry, job, before_ms)]
    possible = [job for job in due if can_start(state, job.info, [], offers=False)]
    reserving = set(state.jobs.reservations.by_job)
    for name in sorted(reserving):
        if state.jobs.reservations.by_job[name].awaits_agents:
            continue  # A new leader keeps it on purpose, until the agents have had time to return.
        job = registry.jobs.records[name]
        if not (job.info.policy.is_service or job in possible or name in state.jobs.queue):
            yield Stall("work conservation", name, "cannot use its reservation")
    for job in possible:
        info, name = job.info, job.info.name
        barred = barred_by_volumes(registry, job, before_ms) | kept_for_others(registry, info)
        if name not in state.jobs.queue:
            # Only tasks that never exit by themselves may keep a job from waiting for its turn.
            lasting = [each for each in tasks if _is_lasting(registry, each, info)]
            if can_start(state, info, lasting, offers=False, barred=barred):
                yield Stall("progress", name, "could run, but is not in the queue")
        is_held_back = any(not can_backfill(state, info, other) for other in reserving - {name})
        if is_held_back or state.jobs.failing.of(name):
            continue
        if not can_start(state, info, tasks, offers=offers, barred=barred):
            continue
        if is_withheld(state, info, possible):
            continue
        if not is_choosy(registry, job, before_ms, float("inf")):
            yield Stall("work conservation", name, "waits beside free resources")
        elif not is_choosy(registry, job, before_ms, scheduling.AVOID_MS):
            yield Stall("progress", name, "never stops waiting for another agent")


def can_backfill(state: LeaderState, job: JobInfo, holder: JobName) -> bool:
    """Return whether a job is clearly entitled to all the room that is reserved for another."""
    reservation = state.jobs.reservations.by_job[holder]
    template = job.run.template
    if template.max_completion_ms is None or quota_left(state.registry, job, ()) < float("inf"):
        return False
    if job.policy.is_at_most_once or job.run.claims or job.run.store:
        return False
    needed_ms = template.max_completion_ms + (template.kill_grace_ms or 0) + 20_000
    starts_ms = (reservation.starts_ms.get(agent_id, 0) for agent_id in reservation.agents)
    return state.jobs.reservations.now_ms + needed_ms < min(starts_ms, default=0)


def _is_lasting(registry: RegistryState, task: TaskRecord, waiting: JobInfo) -> bool:
    job = registry.jobs.records.get(task.instance_id.job) if task.framework_id == JOBS else None
    return job is None or job.info.policy.is_service or job.info.name == waiting.name


def is_withheld(state: LeaderState, job: JobInfo, possible: list[JobRecord]) -> bool:
    """Return whether another role with a guarantee has a use for resources."""
    registry = state.registry
    retrying = (other.info for other in all_versions(registry) if _waiting(registry, other))
    wanting = [each.info.policy.role for each in possible]
    wanting += [each.policy.role for each in retrying if can_start(state, each, [], offers=False)]
    wanting += [role for each in registry.frameworks.values() for role in each.info.roles]
    return any(
        is_within(role, name) and not is_within(job.policy.role, name)
        for name, record in registry.roles.items()
        if record.guarantee.each
        for role in wanting
    )


def find_unfinished(state: LeaderState, clock_ms: ClusterMs) -> list[JobName]:
    """Return the jobs that could run on the idle cluster, and still have something to start."""
    registry = state.registry
    return [
        name
        for name, job in registry.jobs.records.items()
        if is_due(registry, job, clock_ms) or (name in registry.jobs.waiting and not job.cancelled)
        if _fits_beside_its_data(state, job)
        if not is_withheld(state, job.info, []) or _fits_beside_guarantees(state, job.info)
    ]


def _fits_beside_its_data(state: LeaderState, job: JobRecord) -> bool:
    """Return whether an open instance fits on an idle agent that its volumes allow."""
    registry = state.registry
    barred: set[AgentId] = set()
    if job.info.run.claims:
        numbers = (*registry.jobs.waiting.get(job.info.name, ()), *job.never_tried)
        barred = _agents_without_data(registry, job.info, numbers)
    return can_start(state, job.info, [], offers=False, barred=barred)


def _fits_beside_guarantees(state: LeaderState, job: JobInfo) -> bool:
    """Return whether the CPUs of the idle cluster suffice without those reserved for others."""
    registry = state.registry
    total = sum(registry.agents[a].info.resources.scalar_milli("cpus") for a in ready_agents(state))
    others = (role for name, role in registry.roles.items() if not is_within(job.policy.role, name))
    reserved = sum(q.milli for role in others for q in role.guarantee.each if q.name == "cpus")
    needed = job.run.template.resources.scalar_milli("cpus") * (
        job.count if job.policy.is_gang else 1
    )
    return needed <= total - reserved


def check_completion(state: LeaderState, clock_ms: ClusterMs) -> None:
    """Check a repaired cluster without services, in which all tasks have had time to succeed."""
    unfinished = find_unfinished(state, clock_ms)
    require(not unfinished, "progress", f"{unfinished} never start")
    tasks = [key.task_id for key in state.registry.tasks if key.framework_id == JOBS]
    require(not tasks, "progress", f"{tasks} never end")
    assert not state.jobs.starts.numbers
    assert not state.jobs.reservations.by_job

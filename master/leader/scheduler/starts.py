"""Places the instances of one job on agents, and handles the outcome of their start."""

from collections.abc import Collection, Mapping, Sequence
from itertools import islice
from typing import Final

from trimast.master.leader.allocator.ledger import OfferLedger
from trimast.master.leader.allocator.role_tree import RoleTree
from trimast.master.leader.allocator.shares import WHOLE_CLUSTER, dominant_share
from trimast.master.leader.effects import LeaderEffect
from trimast.master.leader.events import CommandDecided
from trimast.master.leader.grace_periods import kill_tasks
from trimast.master.leader.periodic import PeriodicTask
from trimast.master.leader.scheduler.failed_starts import find_blamed_start
from trimast.master.leader.scheduler.feasibility import (
    Obstacle,
    Preference,
    Snapshot,
    assess,
    assess_limits,
    candidate_agents,
    eligible_agents,
    jobs_of,
    unschedulable_reason,
)
from trimast.master.leader.scheduler.leases import has_shared_mounts
from trimast.master.leader.scheduler.placement import Placer, find_home, place_with_volumes
from trimast.master.leader.scheduler.probes import choose_probe
from trimast.master.leader.scheduler.queue_updates import requeue, update_jobs, wake
from trimast.master.leader.scheduler.ranges import choose_followers
from trimast.master.leader.scheduler.room import Room
from trimast.master.leader.scheduler.run_orders import run_task
from trimast.master.leader.scheduler.state import JobScheduler
from trimast.master.leader.scheduler.volume_pins import PINNED_MAX
from trimast.master.registry.job_commands.starts import AgentAssignment, StartInstances, limits_on
from trimast.master.registry.jobs.records import Instance, JobRecord
from trimast.master.registry.records import TaskRecord
from trimast.model.gpu_shares import share_in
from trimast.model.ids import JOBS, AgentId, TaskKey
from trimast.model.jobs.choices import Strategy
from trimast.model.jobs.info import JobInfo, task_id_of
from trimast.model.ports import as_resources, ports_in
from trimast.model.refusal import Refused
from trimast.model.resources import Resources

STARTED_MAX: Final = 50
"""The most instances in one command, except for a gang."""
SAMPLE: Final = 64
"""A search ends when it has found this many agents with room, or one for each instance."""
TURNS_PER_CLUSTER: Final = 64
"""While others wait, a role starts at most this fraction of the cluster in one turn."""
AVOID_MS: Final = 60_000
"""How long an instance waits for another agent before it returns to one that it avoids."""


def find_quantum(order: RoleTree, job: JobInfo) -> int:
    """Return how many instances a job may start before the order of roles is decided again."""
    if len(order) == 1:
        # No other participant competes, so a shorter turn would be no fairer.
        return STARTED_MAX
    share = max(1, dominant_share(job.run.template.resources.scalars, order.cluster))
    return min(STARTED_MAX, max(1, WHOLE_CLUSTER // TURNS_PER_CLUSTER // share))


def try_to_start(
    state: JobScheduler, snapshot: Snapshot, job: JobRecord, limit: int, now_ms: int
) -> StartInstances | Obstacle:
    """Place up to `limit` instances, or a whole gang, and promise them their resources."""
    info = job.info
    numbers = state.startable(job, STARTED_MAX, state.clock_ms(now_ms))
    if not numbers:
        return Obstacle.MAX_PARALLEL
    wanted = len(numbers) if info.policy.is_gang else min(limit, len(numbers))
    # Limits need no agents, so a job that they block costs no search.
    allowed, obstacle = assess_limits(snapshot, wanted)
    if obstacle is not None:
        return obstacle
    _search(snapshot, allowed)
    # The sample may have missed the agents to which these instances have to go.
    for home in filter(None, (_find_destination(state, info, number) for number in numbers)):
        snapshot.add(home)
    if snapshot.pins is not None:
        for home in sorted(snapshot.pins.homes):
            snapshot.add(home)
    if info.policy.is_exclusive:
        allowed = _drop_costly_agents(snapshot, allowed)
    if not snapshot.rooms:
        return Obstacle.BUSY
    if info.policy.is_gang:
        placed = _place_gang(snapshot, numbers, state, now_ms)
    elif info.run.claims:
        # Instances that wait for their data must not hold up the others.
        numbers = state.next_numbers(job, PINNED_MAX, state.clock_ms(now_ms))
        placed = place_with_volumes(snapshot, numbers, allowed, state.ports)
    else:
        if len(numbers) < STARTED_MAX and info.name in state.registry.jobs.waiting:
            # A retry that waits for another agent must not take the slot of a new instance.
            numbers = state.next_numbers(job, STARTED_MAX, state.clock_ms(now_ms))
        if snapshot.replaced:
            numbers = _keep_quota_for_successors(state, info, numbers)
        placed = _place(state, snapshot, numbers, allowed, now_ms) if numbers else {}
    if not placed:
        return Obstacle.BUSY
    return _promise(state, snapshot, job, placed, now_ms)


def _drop_costly_agents(snapshot: Snapshot, count: int) -> int:
    """Keep the agents that the limits of an exclusive job allow, and return how many may start."""
    allowed: dict[Resources, int] = {}
    for agent_id, room in list(snapshot.rooms.items()):
        size = room.size_for(snapshot.job)
        if size not in allowed:
            snapshot.size = size
            allowed[size] = assess_limits(snapshot, count).instances
        if not allowed[size]:
            del snapshot.rooms[agent_id]
    snapshot.size = None
    return min(filter(None, allowed.values()), default=0)


def _find_destination(state: JobScheduler, job: JobInfo, number: int) -> AgentId | None:
    """Return the agent with the data of an instance, or the agent to which it spreads, or None."""
    reservation = state.reservations.by_job.get(job.name)
    if reservation is not None:
        instance = state.registry.jobs.instance(job.name, number)
        if instance is not None and instance.is_spreading:
            return next(iter(reservation.agents), None)
    return find_home(state.registry, job, number)


def _keep_quota_for_successors(state: JobScheduler, job: JobInfo, numbers: list[int]) -> list[int]:
    """Drop the instances that could start only on the quota of an overdue attempt of another."""
    successors = [n for n in numbers if state.find_predecessor(job.name, n) is not None]
    others = [n for n in numbers if n not in successors]
    snapshot = Snapshot(state, job)
    snapshot.replaced = 0
    return successors + others[: assess_limits(snapshot, len(others)).instances]


def _search(snapshot: Snapshot, count: int) -> None:
    """Add the agents with free resources to the snapshot, or a sample if there are many."""
    job = snapshot.job
    # This is an approximation: the strategy picks the best agent of the sample, which need not be
    # the best of the cluster.
    missing = max(SAMPLE, count)
    for agent_id in candidate_agents(snapshot.cluster, job):
        if job.policy.is_on_every_agent and snapshot.running_on(agent_id):
            continue  # Most agents have their instance, and a room for each would be slow.
        room = snapshot.add(agent_id)
        # A job that spreads keeps searching for agents that run none of its instances.
        is_crowded = job.policy.strategy is Strategy.SPREAD and room.running > 0
        if not is_crowded and unschedulable_reason(job, room) is None:
            missing -= 1
        if not missing:
            break
    if missing:
        return
    if snapshot.environment is not None:
        holders = snapshot.cluster.environments.find_holders(snapshot.environment)
        for agent_id in islice(holders, SAMPLE):
            if agent_id in snapshot.cluster.registry.agents:
                snapshot.add(agent_id)
    if job.policy.strategy is Strategy.BALANCE:
        idle = candidate_agents(snapshot.cluster, job, only=Preference.IDLE)
        for agent_id in islice(idle, count):
            snapshot.add(agent_id)
    if share_in(job.run.template.resources):
        sharing = candidate_agents(snapshot.cluster, job, only=Preference.OPEN_SLOT)
        for agent_id in islice(sharing, SAMPLE):
            snapshot.add(agent_id)


def _place(
    state: JobScheduler, snapshot: Snapshot, numbers: list[int], limit: int, now_ms: int
) -> dict[AgentId, list[int]]:
    job = snapshot.job
    placed: dict[AgentId, list[int]] = {}
    new: list[int] = []
    if state.is_limited_by_cpus(job.name):  # Its few ranges must not share the CPUs of one agent.
        job = job.with_policy(strategy=Strategy.SPREAD)
    placer = Placer(job, snapshot.rooms.values(), state.ports)
    for number in numbers:
        instance = state.registry.jobs.instance(job.name, number)
        home = _find_destination(state, job, number)
        # The destination goes first, even if the instance would otherwise avoid it.
        if home is not None and limit > 0 and placer.place_on(home):
            placed.setdefault(home, []).append(number)
            limit -= 1
        elif instance is None or not (instance.avoid or instance.is_running):
            new.append(number)
        elif limit > 0:
            if instance.is_running:
                # This start gives up an attempt that may still work, so it must not fail itself.
                faulty = _list_faulty_agents(state, snapshot, now_ms)
                agent_id = placer.place_again((*faulty, *instance.avoid), may_return=False)
                agent_id = agent_id or placer.place_again(faulty, may_return=False)
            else:
                may_return = state.clock_ms(now_ms) >= avoids_until_ms(state, job, instance)
                agent_id = placer.place_again(instance.avoid, may_return=may_return)
            if agent_id is None:
                state.waiting.back_off(job.name)
            else:
                placed.setdefault(agent_id, []).append(number)
                limit -= 1
    del new[limit:]
    # Only a success clears a failing agent, so it must get an instance now and then.
    is_probing = bool(new) or not (placed or snapshot.replaced)
    if is_probing and (agent_id := _probe_failing_agent(state, snapshot, now_ms)) is not None:
        streak = state.failing.long_streaks[job.name][agent_id]
        probe = _take_probe(state, job, new, len(streak.probes)) if new else numbers[0]
        streak.probes.add(probe)
        placed.setdefault(agent_id, []).append(probe)
    for agent_id, count in placer.place(len(new)).items():
        placed.setdefault(agent_id, []).extend(new[:count])
        del new[:count]
    return placed


def _list_faulty_agents(
    state: JobScheduler, snapshot: Snapshot, now_ms: int
) -> tuple[AgentId, ...]:
    """Return the agents that have recently failed to start work of the job's owner."""
    owner = state.registry.jobs.records[snapshot.job.name].owner
    blamed = {known: find_blamed_start(state, known, now_ms) for known in snapshot.rooms}
    return tuple(known for known, start in blamed.items() if start and start.owner == owner)


def avoids_until_ms(state: JobScheduler, job: JobInfo, instance: Instance) -> int:
    """Return the cluster time from which an instance may run on an agent that it avoids."""
    has_others = any(agent_id not in instance.avoid for agent_id in eligible_agents(state, job))
    # Waiting is pointless without another agent, and would cost a service its availability.
    if not instance.avoid or not has_others or job.policy.is_service:
        return 0
    return instance.not_before_ms + AVOID_MS


def _probe_failing_agent(
    scheduler: JobScheduler, snapshot: Snapshot, now_ms: int
) -> AgentId | None:
    """Place one instance on a failing agent whose backoff has elapsed, and return that agent."""
    job = snapshot.job
    for agent_id, streak in scheduler.failing.of(job.name).items():
        scheduler.waiting.back_off(job.name)
        room = snapshot.rooms.get(agent_id)
        if room is None or streak.next_try_ms > now_ms:
            continue
        room.is_failing = False
        found = Placer(job, [room], scheduler.ports).place(1)
        room.is_failing = True
        if found:
            streak.back_off(now_ms)
            return agent_id
    return None


def _take_probe(state: JobScheduler, job: JobInfo, new: list[int], earlier_probes: int) -> int:
    """Return an instance for a failing agent, and shorten `new` by one to stay within limits."""
    record = state.registry.jobs.records[job.name]
    probe = choose_probe(record, new[0], earlier_probes)
    if state.is_proposed(job.name, probe) or find_home(state.registry, job, probe):
        probe = new[0]
    new.remove(probe if probe in new else new[-1])
    return probe


def _place_gang(
    snapshot: Snapshot, numbers: list[int], scheduler: JobScheduler, now_ms: int
) -> dict[AgentId, list[int]]:
    """Place all instances. Agents on which some have failed are a last resort."""
    job = snapshot.job
    instances = snapshot.cluster.registry.jobs.instances.get(job.name, {})
    avoided = {agent_id for instance in instances.values() for agent_id in instance.avoid}
    rooms: list[Room] = list(snapshot.rooms.values())
    for is_last_resort in (False, True):
        for room in rooms:
            room.is_failing = not is_last_resort and (room.is_failing or room.agent_id in avoided)
            # A start that fails there uses no retry, so no other backoff applies.
            if scheduler.failing.is_start_deferred(job.name, room.agent_id, now_ms):
                room.is_failing = True
                scheduler.waiting.back_off(job.name)
        # The placer changes the rooms, so it runs only once the whole gang is known to fit.
        if assess(snapshot, len(numbers)).instances:
            counts = Placer(job, rooms, scheduler.ports).place(len(numbers))
            left = iter(numbers)
            return {
                agent_id: [next(left) for _ in range(count)] for agent_id, count in counts.items()
            }
    return {}


def _promise(
    state: JobScheduler,
    snapshot: Snapshot,
    job: JobRecord,
    placed: Mapping[AgentId, Sequence[int]],
    now_ms: int,
) -> StartInstances:
    """Build the start command, and hold its resources until the log decides it."""
    info = job.info
    starts: list[AgentAssignment] = []
    followers = choose_followers(state, job, placed, now_ms)
    for agent_id, started in placed.items():
        room = snapshot.rooms[agent_id]
        assignment = AgentAssignment(
            agent_id,
            tuple(started),
            tuple(room.ports),
            room.gpu_slots,
            has_shared_mounts=has_shared_mounts(state, agent_id),
            whole=room.whole,
            followers=followers.get(agent_id, ()),
        )
        needed = _times(room.size_for(info), len(started), assignment.ports)
        state.ledger.promise(agent_id, jobs_of(info.policy.role), needed, info.name)
        starts.append(assignment)
        if snapshot.environment is not None:
            state.environments.record_placement(snapshot.environment, info.name, agent_id)
        if info.policy.strategy is Strategy.BALANCE and len(snapshot.rooms) >= SAMPLE:
            state.agent_index.mark_freed(agent_id)  # The next sample has other agents.
        elif room.gpu_slots:
            state.agent_index.mark_freed(agent_id)  # Searches for an open slot may have passed it.
    # The command carries the version and the limits that it was planned with, so that it is refused
    # if they change before it is applied.
    limits = limits_on(state.registry, info.policy.role)
    numbers = (number for assignment in starts for number in assignment.numbers)
    predecessors = (state.find_predecessor(info.name, number) for number in numbers)
    start = StartInstances(
        info.name,
        tuple(starts),
        version=job.version,
        role=info.policy.role,
        limits=limits,
        replaces=tuple(filter(None, predecessors)),
    )
    state.begin_start(info, start)
    # The next turn must see this start in the shares, although it is not committed yet.
    state.update_shares()
    requeue(state, info.name, now_ms)
    if state.reservations.has_released:
        state.offer_soon((), now_ms)
    return start


def on_instances_started(
    state: JobScheduler, command: StartInstances, event: CommandDecided, now_ms: int
) -> list[LeaderEffect]:
    needed = state.starts.end(command)
    outcome = event.outcome
    tasks = () if isinstance(outcome, Refused) else outcome.tasks
    _settle_promises(state.ledger, command, needed, tasks)
    for assignment in command.starts:
        if tasks and assignment.agent_id in state.agents.outages:  # It was lost before the commit.
            state.lost.reexamine(assignment.agent_id)
            state.brake.assess(assignment.agent_id)
    if len(tasks) < len(command.numbers):
        state.offer_soon([assignment.agent_id for assignment in command.starts], now_ms)
    effects = _retire_predecessors(state, command, now_ms)
    update_jobs(state, (command.job,), now_ms)
    for role in state.searches.behind_gang:
        wake(state, role, now_ms)
    state.searches.behind_gang.clear()
    for task in tasks:
        link = state.agents.active_link(task.agent_id)
        if link is not None:  # Otherwise it is sent when the agent reconnects.
            effects.append(run_task(state, link.link_id, task))
    return effects


def _retire_predecessors(
    state: JobScheduler, command: StartInstances, now_ms: int
) -> list[LeaderEffect]:
    """Write off the attempts that a start has given up, or kill them if their agents are back."""
    given_up: list[TaskRecord] = []
    for attempt in command.replaces:
        state.lost.drop_replaceable(attempt)  # If it is still overdue, the next tick adds it.
        task_id = task_id_of(attempt.job, attempt.number, attempt.attempt)
        task = state.registry.tasks.get(TaskKey(JOBS, task_id))
        if task is not None and task.kill is not None:
            given_up.append(task)
            # Until then, the attempt and its successor both count against the quota.
            state.outage_backlog.to_exclude[task.agent_id] = None
            state.schedule_by(PeriodicTask.MARK_LOST_AGENTS, now_ms, now_ms)
    return kill_tasks(state, given_up)


def _settle_promises(
    ledger: OfferLedger,
    command: StartInstances,
    needed: Resources,
    tasks: Sequence[TaskRecord],
) -> None:
    started: dict[AgentId, list[TaskRecord]] = {}
    for task in tasks:
        started.setdefault(task.agent_id, []).append(task)
    # The log may have started only some instances. Every promise is either committed or cancelled,
    # or its resources would stay held forever.
    for assignment in command.starts:
        kept = started.get(assignment.agent_id, [])
        _settle_promise(ledger, command, assignment, assignment.whole or needed, kept)


def _settle_promise(
    ledger: OfferLedger,
    command: StartInstances,
    assignment: AgentAssignment,
    needed: Resources,
    started: list[TaskRecord],
) -> None:
    """Commit the resources of the tasks that started on an agent, and free the rest."""
    used_ports: list[int] = []
    if assignment.ports:
        ports = (port for task in started for port in ports_in(task.info.resources))
        used_ports = [port for port in ports if port in assignment.ports]
    if started:
        ledger.commit_promise(assignment.agent_id, _times(needed, len(started), used_ports))
    unstarted = len(assignment.numbers) - len(started)
    if unstarted > 0:
        unused = _times(needed, unstarted, set(assignment.ports) - set(used_ports))
        ledger.cancel_promise(assignment.agent_id, jobs_of(command.role), unused, command.job)


def _times(needed: Resources, count: int, ports: Collection[int]) -> Resources:
    """Return the resources of `count` instances with these ports."""
    if ports:
        return needed.times(count) + as_resources(ports)
    return needed.times(count)

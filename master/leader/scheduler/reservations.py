"""Reserves resources and quota for jobs that smaller instances keep overtaking.

Each role may have one such reservation, and one in the whole cluster may include agents. A job
that waits for its role's quota reserves only that quota. `backfill.py` chooses the agents.

A pass runs within a tick after a change, and at the times that the last pass has asked for with
`review_by`. Every decision here that depends on the time must ask for one.
"""

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from functools import cache
from typing import Final

from trimast.master.leader.allocator.role_tree import RoleTree
from trimast.master.leader.allocator.scarcity import count_unneeded
from trimast.master.leader.allocator.shares import WHOLE_CLUSTER, dominant_share
from trimast.master.leader.effects import LeaderEffect, propose
from trimast.master.leader.periodic import PeriodicTask
from trimast.master.leader.scheduler import preemption
from trimast.master.leader.scheduler.backfill import (
    COST_PER_AGENT,
    FORECAST_MAX,
    Steps,
    count_by_agent,
    find_first_slots,
    move_if_better,
    review_reservation,
    update_starts,
)
from trimast.master.leader.scheduler.feasibility import (
    Obstacle,
    Snapshot,
    assess,
    assess_limits,
    count_placeable,
    eligible_agents,
    is_at_user_limit,
)
from trimast.master.leader.scheduler.memory.outlooks import NEVER_MS, Outlooks, Slot
from trimast.master.leader.scheduler.memory.reservations import Purpose, Reservation
from trimast.master.leader.scheduler.placement import missing_share
from trimast.master.leader.scheduler.queue_updates import first_in_line, update_jobs
from trimast.master.leader.scheduler.ready_agents import update_agent_index
from trimast.master.leader.scheduler.room import Room
from trimast.master.leader.scheduler.starvation import (
    find_provisional_until,
    is_more_urgent,
    make_claim,
)
from trimast.master.leader.scheduler.state import JobScheduler
from trimast.master.registry.job_commands.reports import StopInstances
from trimast.master.registry.jobs.records import JobRecord, StopReason
from trimast.master.registry.records import Participant, TaskRecord
from trimast.master.registry.services.surges import outgoing_task
from trimast.master.registry.state import RegistryState
from trimast.model.ids import AgentId, JobName
from trimast.model.jobs.info import JOBS, JobInfo
from trimast.model.resources import NOTHING, Resources

RESERVE_AFTER_MS: Final = 300_000
"""How long a job waits without starting an instance before room is reserved for it."""
RESERVED_MAX: Final = 200
"""The most instances in one reservation."""
EXAMINED_MAX: Final = 200
"""The most starving jobs to examine in one event loop iteration."""
ATTEMPTS_MAX: Final = 2
"""The most starving jobs to compare with all agents in one pass."""
SLOTS_MAX: Final = 64
"""The most agents on which a surge waits for the next free slot."""
STOP_WITHIN_MS: Final = 5_000
"""A replacement whose stop has not been committed after this time loses its reservation."""

_ServiceUsage = dict[AgentId, list[TaskRecord]]
_GetServices = Callable[[], _ServiceUsage]


def schedule_review(state: JobScheduler, now_ms: int) -> None:
    """Schedule a pass if one of its inputs has changed. Call this after each event."""
    if state.reservations.needs_review:
        state.reschedule(PeriodicTask.MAINTAIN_RESERVATIONS, now_ms, is_more=False)


def maintain_reservations(state: JobScheduler, now_ms: int) -> list[LeaderEffect]:
    """Take one step of the pass that drops, moves and makes reservations."""
    if not state.inheritance.is_order_known:  # An unread job may have the first claim.
        state.reschedule(PeriodicTask.MAINTAIN_RESERVATIONS, now_ms, is_more=False)
        return []
    reservations = state.reservations
    reservations.now_ms = now_ms
    if reservations.maintenance is None:
        reservations.needs_review = False
        reservations.next_pass_ms = NEVER_MS
        is_settling = state.listening_ms(now_ms) < state.brake.grace_until_ms
        reservations.maintenance = _run_pass(state, is_settling=is_settling)
    late = next(reservations.maintenance, None)
    if late is None:
        reservations.maintenance = None
        due_ms = max(reservations.next_pass_ms, now_ms + state.settings.tick_ms)
        state.schedule_by(PeriodicTask.MAINTAIN_RESERVATIONS, due_ms, now_ms)
    else:
        state.reschedule(PeriodicTask.MAINTAIN_RESERVATIONS, now_ms, is_more=True)
    if reservations.has_released:
        state.offer_soon((), now_ms)
    numbers: dict[JobName, list[int]] = {}
    for attempt in late or ():
        numbers.setdefault(attempt.job, []).append(attempt.number)
    return [
        propose(state, StopInstances(name, tuple(stopped), StopReason.PREEMPTED), now_ms)
        for name, stopped in numbers.items()
    ]


def _run_pass(state: JobScheduler, *, is_settling: bool) -> Steps[None]:
    reservations = state.reservations
    yield from _review(state, is_settling=is_settling)
    reviewed_ms = reservations.now_ms
    for step in _search(state):
        yield step
        # A search of a large cluster takes many ticks, and late backfill cannot wait for its end.
        if reservations.now_ms - reviewed_ms >= state.settings.tick_ms:
            yield from _review(state, is_settling=is_settling)
            reviewed_ms = reservations.now_ms


def _review(state: JobScheduler, *, is_settling: bool) -> Steps[None]:
    now_ms = state.reservations.now_ms
    # This walks over all running jobs, so it is computed only on demand, and only once.
    services = cache(lambda: _service_usage(state.registry))
    _drop_useless(state, services, now_ms, is_settling=is_settling)
    for job, reservation in _list_holders(state):
        if until_ms := find_provisional_until(state, job):
            _review_after(state, until_ms)  # From then on, `explain` gives a firm start.
        yield from review_reservation(state, job, reservation)


def _search(state: JobScheduler) -> Steps[None]:
    yield from _set_aside_hopeless(state)
    for job, reservation in _list_holders(state):
        yield from move_if_better(state, job, reservation)
    yield from _reserve_for_starving(state, cache(lambda: _service_usage(state.registry)))
    if first := state.waiting.starving.first_unranked():
        since_ms, _ = first
        _review_after(state, since_ms + RESERVE_AFTER_MS)


def _review_after(state: JobScheduler, clock_ms: int) -> None:
    """Ask for a pass at the first tick after a time on the cluster clock."""
    reservations = state.reservations
    tick_ms = state.settings.tick_ms
    due_ms = reservations.now_ms + clock_ms - state.clock_ms(reservations.now_ms)
    reservations.review_by(due_ms - due_ms % tick_ms + tick_ms)


def _list_holders(state: JobScheduler) -> Iterator[tuple[JobInfo, Reservation]]:
    """Yield the starving jobs that hold agents."""
    for name, reservation in state.reservations.with_purpose(Purpose.STARVATION).items():
        job = state.registry.jobs.records.get(name)
        if job is not None and reservation.agents:
            yield job.at_version(reservation.version).info, reservation


def _drop_useless(
    state: JobScheduler, services: _GetServices, now_ms: int, *, is_settling: bool
) -> None:
    reservations = state.reservations
    for name, reservation in list(reservations.by_job.items()):
        if reservation.awaits_agents or reservation.purpose is not Purpose.STARVATION:
            reservations.review_by(now_ms)  # These reservations are brief, and have timeouts.
        if reservation.awaits_agents:
            if not is_settling:
                reservation.awaits_agents = False
                # This drops the reservation if the job is still unschedulable.
                update_jobs(state, (name,), now_ms)
            continue
        job = state.registry.jobs.records.get(name)
        if job is not None:
            job = job.at_version(reservation.version)
        if job is None or not _can_help(state, job.info, reservation, services, now_ms):
            reservations.drop(name)
        elif reservation.agents.total() > reservation.instances and _lacks_quota(state, job.info):
            # The quota has run out since the surge began to wait: see `find_next_slots`.
            reservations.release_spare_slots(name)


def _rank_starving(state: JobScheduler) -> Steps[None]:
    """Give a claim to each job that has begun to starve, or has changed since."""
    starving = state.waiting.starving
    cutoff_ms = state.clock_ms(state.reservations.now_ms) - RESERVE_AFTER_MS
    # The range ends the loop even if jobs change as fast as they are ranked.
    for examined in range(1, len(starving.since_ms) + 1):
        first = starving.first_unranked()
        if first is None:
            return
        since_ms, name = first
        job = state.registry.jobs.records.get(name)
        if since_ms > cutoff_ms or job is None:  # The removal of a job is announced later.
            return
        starving.rank_first(make_claim(state, job, since_ms))
        if examined % EXAMINED_MAX == 0:
            yield ()


def _list_claimants(state: JobScheduler) -> list[JobName]:
    """Return the first starving job of each role and the holders of quotas, by target start."""
    starving = state.waiting.starving
    holders = state.reservations.with_purpose(Purpose.STARVATION)
    claims = {*starving.list_strongest(), *filter(None, map(starving.claims.get, holders))}
    # Priorities have no meaning between roles.
    ordered = sorted(claims, key=lambda claim: (claim.target_ms, claim.log_index, claim.name))
    return [claim.name for claim in ordered]


def _postpone(state: JobScheduler, name: JobName) -> None:
    """Let the next job of a role claim the reservation that this one cannot use."""
    starving = state.waiting.starving
    now_ms = state.reservations.now_ms
    # However many such jobs there are, they must leave passes for the jobs behind them.
    rotation_ms = 2 * len(starving.postponed) * state.settings.tick_ms
    starving.postpone(name, state.clock_ms(now_ms) + max(0, rotation_ms - RESERVE_AFTER_MS))
    state.reservations.review_by(now_ms)


def _postpone_limited(state: JobScheduler) -> None:
    """Pass over the first claimants whose users are at a limit, without a search for room."""
    examined = 0
    while examined < EXAMINED_MAX:
        claims = state.waiting.starving.list_strongest()
        jobs = filter(None, (state.registry.jobs.records.get(claim.name) for claim in claims))
        limited = [job.info.name for job in jobs if is_at_user_limit(state, job.info)]
        if not limited:
            return
        for name in limited:
            _postpone(state, name)
        examined += len(claims)


def _reserve_for_starving(state: JobScheduler, services: _GetServices) -> Steps[None]:
    """Reserve room for the starving jobs with the strongest claims."""
    for _ in range(ATTEMPTS_MAX):
        yield from _rank_starving(state)
        if state.registry.job_rules:
            _postpone_limited(state)
        has_tried = yield from _try_next_claim(state, services)
        if not has_tried:
            return


def _try_next_claim(state: JobScheduler, services: _GetServices) -> Steps[bool]:
    """Search room for the first job that may have a reservation, and return whether one may."""
    reservations = state.reservations
    existing = reservations.with_purpose(Purpose.STARVATION)
    for examined, name in enumerate(_list_claimants(state), start=1):
        if examined % EXAMINED_MAX == 0:
            yield ()
            existing = reservations.with_purpose(Purpose.STARVATION)
        job = state.registry.jobs.records.get(name)
        current = reservations.by_job.get(name)
        if job is None or name not in state.waiting.starving.claims:
            continue
        if current is not None and current.purpose is not Purpose.STARVATION and current.agents:
            _postpone(state, name)
        if current is not None and current.agents:
            continue
        in_role = _find_rivals(existing, job.info, is_quota_only=True)
        if not all(_outranks(state, job.info, rival) for rival in in_role):
            continue  # This spares most jobs the costlier checks below.
        job = first_in_line(state, job, reservations.now_ms)
        # Agents would idle in vain until the quota is free, so they are added only then.
        is_quota_only = _lacks_quota(state, job.info)
        if is_quota_only and state.ledger.open_offers:
            reservations.review_by(reservations.now_ms)  # No commit tells of the end of an offer.
        if is_quota_only and current is not None:
            continue
        rivals = _find_rivals(existing, job.info, is_quota_only=is_quota_only)
        if not all(_outranks(state, job.info, rival) for rival in rivals):
            continue
        yield from _reserve(state, job, services, rivals, is_quota_only=is_quota_only)
        return True
    return False


def _find_rivals(
    existing: Mapping[JobName, Reservation], job: JobInfo, *, is_quota_only: bool
) -> list[JobName]:
    """Return the starving jobs whose reservations exclude one for this job."""
    rivals: list[JobName] = []
    for name, reservation in existing.items():
        # Reserved resources may idle until enough of them are free, so only one job holds agents.
        competes_for_agents = bool(reservation.agents) and not is_quota_only
        if name != job.name and (competes_for_agents or reservation.role == job.policy.role):
            rivals.append(name)
    return rivals


def _outranks(state: JobScheduler, job: JobInfo, rival: JobName) -> bool:
    """Return whether a starving job may displace the reservation of another."""
    reservation = state.reservations.by_job[rival]
    holder = state.registry.jobs.records.get(rival)
    if holder is None or holder.info.policy.is_service:
        return False  # The two could displace each other forever.
    if is_more_urgent(state, job, holder.info):
        return True
    # A job that may ignore the reservation cannot take the room as it gathers, if backfill uses it.
    return bool(reservation.starts_ms) and reservation.yields_to(job)


def _set_aside_hopeless(state: JobScheduler) -> Steps[None]:
    """Dequeue jobs that services leave no room for, so that their role's guarantee can be lent."""
    now_ms = state.reservations.now_ms
    names = _find_idle_claims(state, now_ms)
    if not names:
        return
    # The job is compared with all agents, so each pass examines only one, in rotation.
    tick = now_ms // state.settings.tick_ms
    job = state.registry.jobs.records.get(names[tick % len(names)])
    if job is None or job.has_mixed_versions:
        return  # What an updating service needs changes with each instance.
    info = job.info
    is_blocked = yield from _is_blocked_by_services(state, info)
    if not is_blocked:
        return
    # The agents have too little room, so this only looks for an obstacle that takes precedence.
    best_case = _once_batch_work_ends(state, info, {})
    _release_batch_quota(best_case, info.min_started, lambda: _service_usage(state.registry))
    if assess(best_case, info.min_started).obstacle is Obstacle.BUSY:
        state.waiting.blocked_by_services[info.name] = None
        update_jobs(state, (info.name,), state.reservations.now_ms)


def _is_blocked_by_services(state: JobScheduler, job: JobInfo) -> Steps[bool]:
    """Return whether services leave too little room for a job, or False if the job changes."""
    backlog = state.backlog
    since_ms = state.waiting.since_ms[job.name]
    reassess_ms = backlog.reassess_ms
    unexamined = dict.fromkeys(eligible_agents(state, job))
    backlog.unexamined_agents = unexamined
    placed = Counter[AgentId]()
    is_outdated = False
    while not is_outdated:
        update_agent_index(state)  # This adds new and changed agents to `unexamined`.
        _examine_batch(state, job, unexamined, placed)
        if not unexamined or placed.total() >= job.min_started:
            break
        yield ()
        record = state.registry.jobs.records.get(job.name)
        has_changed = record is None or record.info != job
        has_waited = state.waiting.since_ms.get(job.name) == since_ms
        # A deleted volume or a larger disk quota may open every agent to a job with volumes.
        may_have_other_pins = bool(job.run.claims) and backlog.reassess_ms != reassess_ms
        is_outdated = has_changed or not has_waited or may_have_other_pins
    backlog.unexamined_agents = None
    return not is_outdated and placed.total() < job.min_started


def _examine_batch(
    state: JobScheduler, job: JobInfo, unexamined: dict[AgentId, None], placed: Counter[AgentId]
) -> None:
    """Remove a batch of agents, and record in `placed` how many instances fit beside services."""
    registry = state.registry
    snapshot = Snapshot(state, job)
    cost = 0
    while unexamined and cost < FORECAST_MAX:
        agent_id, _ = unexamined.popitem()
        placed.pop(agent_id, None)  # An agent that has changed is examined again.
        cost += COST_PER_AGENT + sum(1 for _ in registry.tasks_of_agent(agent_id))
        if agent_id not in registry.agents:
            continue
        room = snapshot.add(agent_id)
        _keep_only(room, job, _list_services_on(registry, agent_id))
        fitting = count_placeable(job, room, job.min_started)
        if fitting and (taken := snapshot.count_left(agent_id, placed, fitting)):
            placed[agent_id] = taken


def _find_idle_claims(state: JobScheduler, now_ms: int) -> list[JobName]:
    """Return the first job of each role that is below its guarantee, if it has waited in vain."""
    order = state.allocator.order
    if not order.has_guarantees:
        return []
    patience_ms = preemption.OWED_AFTER_MS
    if state.settings.preempt:
        # Preemption may stop services too, but only for a job that is still queued.
        patience_ms += preemption.PREEMPT_AFTER_MS
    cutoff_ms = state.clock_ms(now_ms) - patience_ms
    queue = state.queue
    first_jobs = [next(queue.of(role)) for role in queue.roles if order.is_below_guarantee(role)]
    if first_jobs:
        state.reservations.review_by(now_ms)
    return [name for name in first_jobs if state.waiting.since_ms[name] <= cutoff_ms]


def _reserve(
    state: JobScheduler,
    job: JobRecord,
    services: _GetServices,
    rivals: Iterable[JobName],
    *,
    is_quota_only: bool,
) -> Steps[None]:
    """Reserve room in place of the rivals, unless the job has its share or waiting cannot help."""
    info = job.info
    reservations = state.reservations
    waiting = state.waiting
    since_ms = waiting.since_ms[info.name]
    current = reservations.by_job.get(info.name)
    limit = _fair_count(state.allocator.order, info, state.number_running(info.name))
    wanted = len(state.startable(job, limit, state.clock_ms(reservations.now_ms)))
    allowed = _count_allowed_later(state, info, wanted, services)
    slots: list[Slot] = []
    outlooks = Outlooks()
    if allowed:
        agent_ids = eligible_agents(state, info)
        slots = yield from find_first_slots(state, info, agent_ids, allowed, outlooks)
    has_waited = waiting.since_ms.get(info.name) == since_ms
    if not has_waited or reservations.by_job.get(info.name) is not current:
        return  # It has started, left the queue or preempted others during the search.
    now_ms = reservations.now_ms
    if not slots or (info.policy.is_gang and len(slots) < wanted):
        _postpone(state, info.name)
        return
    for rival in rivals:
        if rival in reservations.with_purpose(Purpose.STARVATION):
            reservations.drop(rival)
    reservation = Reservation.of(job, Purpose.STARVATION, Counter(), now_ms)
    reservation.instances = len(slots)
    if info.policy.is_exclusive:
        reservation.whole = Snapshot(state, info).find_size().amounts
    reservations.put(info.name, reservation)
    if not is_quota_only:
        reservation.outlooks = outlooks
        reservations.move(info.name, count_by_agent(slots), state.clock_ms(now_ms))
    update_jobs(state, (info.name,), now_ms)
    if reservation.agents:
        yield from update_starts(state, info, reservation)


def find_next_slots(state: JobScheduler, job: JobInfo, wanted: int) -> Counter[AgentId]:
    """Return the agents that will have room for a surge, or none if waiting cannot help.

    Nobody knows which task finishes first, so these are more agents than the surge needs.
    """
    rooms = Snapshot(state, job, eligible_agents(state, job)).rooms
    usage = _service_usage(state.registry)
    staying = {agent_id: usage.get(agent_id, []) for agent_id in rooms}
    best_case = _once_batch_work_ends(state, job, staying)
    _release_batch_quota(best_case, wanted, lambda: usage)
    best_case.stopped = 0  # The old instances keep running.
    if assess(best_case, wanted).instances < wanted:
        return Counter()
    able = [room.agent_id for room in best_case.rooms.values() if count_placeable(job, room, 1)]
    able.sort(key=lambda agent_id: (missing_share(job, rooms[agent_id]), agent_id))
    able.sort(
        key=lambda agent_id: count_unneeded(job.run.template.resources, rooms[agent_id].total)
    )
    if _lacks_quota(state, job):
        return Counter(able[:wanted])  # Further slots would idle at the expense of other roles.
    return Counter(able[:SLOTS_MAX])


def _lacks_quota(state: JobScheduler, job: JobInfo) -> bool:
    return assess_limits(Snapshot(state, job), job.min_started).obstacle is Obstacle.QUOTA


def _fair_count(order: RoleTree, job: JobInfo, running: int) -> int:
    """Return how many more instances fit into an equal share, but at least one if none runs."""
    instance_share = max(1, dominant_share(job.run.template.resources.scalars, order.cluster))
    # A starving job has a rival, even if both are in the only role.
    equal_share = WHOLE_CLUSTER // max(2, len(order))
    fair_count = max(1, equal_share // instance_share)
    return min(fair_count - running, RESERVED_MAX)


def _can_help(
    state: JobScheduler, job: JobInfo, reservation: Reservation, services: _GetServices, now_ms: int
) -> bool:
    """Return whether the job will be able to start on what is reserved for it."""
    if any(agent_id not in state.allocator.agents for agent_id in reservation.agents):
        return False  # An agent takes no tasks any more. A new plan can choose another.
    if job.name not in state.queue:
        # Only a replacement holds room outside the queue, for instances that are about to wait.
        instances = (
            state.registry.jobs.instance(job.name, number) for number in reservation.replaces
        )
        is_stopping = any(
            instance is not None and instance.stopping is not None for instance in instances
        )
        may_stop_soon = now_ms - reservation.made_ms < STOP_WITHIN_MS
        return is_stopping or may_stop_soon or state.is_down_in_update(job.name)
    # A service may have taken the room meanwhile: see `Reservation.yields_to`.
    if reservation.purpose is Purpose.STARVATION or not reservation.agents:
        # `review_reservation` examines the agents.
        return _count_allowed_later(state, job, job.min_started, services) > 0
    registry = state.registry
    staying = {agent_id: _list_services_on(registry, agent_id) for agent_id in reservation.agents}
    best_case = _once_batch_work_ends(state, job, staying)
    _release_batch_quota(best_case, job.min_started, services)
    return assess(best_case, job.min_started).instances > 0


def _count_allowed_later(
    state: JobScheduler, job: JobInfo, wanted: int, services: _GetServices
) -> int:
    """Return how many of `wanted` instances the limits allow once only services are left."""
    best_case = _once_batch_work_ends(state, job, {})
    _release_batch_quota(best_case, wanted, services)
    return assess_limits(best_case, wanted).instances


def _once_batch_work_ends(state: JobScheduler, job: JobInfo, staying: _ServiceUsage) -> Snapshot:
    """Return a snapshot of these agents with only their services, the most that waiting achieves.

    This is an approximation: it assumes that the tasks of frameworks finish too.
    """
    snapshot = Snapshot(state, job, staying)
    for agent_id, room in snapshot.rooms.items():
        _keep_only(room, job, staying[agent_id])
    snapshot.stopped = state.number_running(job.name)
    return snapshot


def _keep_only(room: Room, job: JobInfo, staying: Sequence[TaskRecord]) -> None:
    """Assume that all other tasks of the agent have finished."""
    room.vacate()
    for task in staying:
        room.occupy(task.info.resources, task.gpu_slot)
    room.is_failing = False  # A backoff also passes with time.
    room.running = sum(1 for task in staying if task.instance_id.job == job.name)


def _release_batch_quota(snapshot: Snapshot, wanted: int, services: _GetServices) -> None:
    """Assume that nothing but services counts against quotas, if `wanted` instances need that."""
    has_quotas = snapshot.cluster.allocator.order.has_quotas
    if not has_quotas or assess_limits(snapshot, wanted).instances == wanted:
        return  # This spares the walk over all instances of services.
    lasting: dict[Participant, Resources] = {}
    for tasks in services().values():
        for task in tasks:
            holder = task.participant
            lasting[holder] = lasting.get(holder, NOTHING) + task.info.resources.amounts
    for framework_id, by_role in snapshot.cluster.ledger.held.items():
        for role, held in by_role.items():
            holder = Participant(framework_id, role)
            kept = held.common(lasting.get(holder, NOTHING))
            snapshot.release_quota(holder, held - kept)


def _service_usage(registry: RegistryState) -> _ServiceUsage:
    """Return the tasks of services that are meant to stay, which may be of an earlier version.

    This walks over all instances of services in one event loop iteration. A sum in batches could
    count both an instance and its successor, and drop a needed reservation. So call this only for a
    job that a quota holds back, or for a surge that waits for a slot.
    """
    usage = _ServiceUsage()
    for name in registry.jobs.running:
        if not _is_active_service(registry, name):
            continue
        for number in registry.jobs.instances.get(name, ()):
            if task := _find_staying_task(registry, name, number):
                usage.setdefault(task.agent_id, []).append(task)
    return usage


def _list_services_on(registry: RegistryState, agent_id: AgentId) -> list[TaskRecord]:
    """Return one agent's part of `_service_usage`, from the tasks of that agent alone."""
    staying: list[TaskRecord] = []
    for task in registry.tasks_of_agent(agent_id):
        if task.framework_id != JOBS or not _is_active_service(registry, task.instance_id.job):
            continue
        if task is _find_staying_task(registry, task.instance_id.job, task.instance_id.number):
            staying.append(task)
    return staying


def _is_active_service(registry: RegistryState, name: JobName) -> bool:
    job = registry.jobs.records.get(name)
    return job is not None and job.info.policy.is_service and not job.cancelled


def _find_staying_task(registry: RegistryState, name: JobName, number: int) -> TaskRecord | None:
    instance = registry.jobs.instance(name, number)
    if instance is not None and instance.is_running and instance.stopping is None:
        return registry.task_of_instance(name, number)
    outgoing = outgoing_task(registry, name, number)
    if outgoing is not None and outgoing.kill is None:
        return outgoing
    return None

"""Reserves resources and quota for jobs that smaller instances keep overtaking.

Each role may have one such reservation, and one in the whole cluster may include agents. A job
that waits for its role's quota reserves only that quota.
"""

from collections import Counter
from collections.abc import Callable, Iterable
from functools import cache
from typing import Final

from trimast.master.leader.allocator.shares import WHOLE_CLUSTER, dominant_share
from trimast.master.leader.effects import LeaderEffect
from trimast.master.leader.jobs import preemption
from trimast.master.leader.jobs.feasibility import (
    Obstacle,
    Snapshot,
    assess,
    assess_limits,
    count_placeable,
    eligible_agents,
)
from trimast.master.leader.jobs.memory.reservations import Purpose, Reservation
from trimast.master.leader.jobs.placement import missing_share
from trimast.master.leader.jobs.queue_updates import update_jobs
from trimast.master.leader.periodic import PeriodicTask
from trimast.master.leader.state import LeaderState
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.records import Participant, TaskRecord
from trimast.model.ids import AgentId
from trimast.model.jobs.info import JobInfo
from trimast.model.resources import NOTHING, Resources, total_of

RESERVE_AFTER_MS: Final = 300_000
"""How long a job waits without starting an instance before room is reserved for it."""
RESERVED_MAX: Final = 200
"""The most instances in one reservation."""
EXAMINED_MAX: Final = 200
ATTEMPTS_MAX: Final = 2
"""The most starving jobs to examine, and to compare with all agents, in one iteration."""
STOP_WITHIN_MS: Final = 5_000
"""A replacement whose stop has not been committed after this time loses its reservation."""

_ServiceUsage = dict[AgentId, list[TaskRecord]]


def maintain_reservations(state: LeaderState, now_ms: int) -> list[LeaderEffect]:
    """Drop the reservations that cannot help any more, and make new ones."""
    state.reschedule(PeriodicTask.MAINTAIN_RESERVATIONS, now_ms, is_more=False)
    scheduler = state.jobs
    records = state.registry.jobs.records
    services = cache(lambda: _service_usage(state))
    for name, reservation in list(scheduler.reservations.by_job.items()):
        job = records.get(name)
        if job is None or not _can_help(state, job.info, reservation, services(), now_ms):
            scheduler.reservations.drop(name)
    starving = [
        e for e in scheduler.reservations.by_job.items() if e[1].purpose is Purpose.STARVATION
    ]
    holder_of = {reservation.role: name for name, reservation in starving}
    may_take_agents = not any(reservation.agents for _, reservation in starving)
    attempts = 0
    cutoff_ms = state.wall_ms(now_ms) - RESERVE_AFTER_MS
    for name in scheduler.waiting.take_starving(
        cutoff_ms, EXAMINED_MAX, from_start=may_take_agents
    ):
        job = records.get(name)
        own = scheduler.reservations.by_job.get(name)
        if job is None or holder_of.get(job.info.role, name) != name or (own and own.agents):
            continue
        least = job.info.min_started
        is_quota = assess_limits(Snapshot(state, job.info), least).obstacle is Obstacle.QUOTA
        if (own is not None if is_quota else not may_take_agents) or attempts == ATTEMPTS_MAX:
            continue
        attempts += 1
        made = _plan(state, job, services(), now_ms, is_quota=is_quota)
        if made is None:
            scheduler.waiting.restart_wait(name, state.wall_ms(now_ms))  # Let the next job try.
            continue
        scheduler.reservations.put(name, made)
        holder_of[job.info.role] = name
        may_take_agents = may_take_agents and is_quota
        update_jobs(state, (name,), now_ms)
    _set_aside_hopeless(state, services, now_ms)
    if scheduler.reservations.has_released:
        state.offer_soon((), now_ms)
    return []


def _set_aside_hopeless(
    state: LeaderState, services: Callable[[], _ServiceUsage], now_ms: int
) -> None:
    """Dequeue jobs that services leave no room for, so that their role's guarantee can be lent."""
    scheduler = state.jobs
    order = state.allocator.order
    wait_ms = preemption.OWED_AFTER_MS + preemption.PREEMPT_AFTER_MS * state.settings.preempt
    roles = scheduler.queue.roles if order.has_guarantees else ()
    names = [next(scheduler.queue.of(role)) for role in roles if order.is_below_guarantee(role)]
    since_ms = state.wall_ms(now_ms) - wait_ms
    names = [name for name in names if scheduler.waiting.since_ms[name] <= since_ms]
    turn = now_ms // state.settings.tick_ms
    job = state.registry.jobs.records.get(names[turn % len(names)]) if names else None
    if job is not None:
        info = job.info
        later = _once_batch_work_ends(state, info, eligible_agents(state, info), services())
        if assess(later, info.min_started).obstacle is Obstacle.BUSY:
            scheduler.waiting.blocked_by_services[info.name] = None
            update_jobs(state, (info.name,), now_ms)


def _plan(
    state: LeaderState, job: JobRecord, services: _ServiceUsage, now_ms: int, *, is_quota: bool
) -> Reservation | None:
    """Reserve as few agents as possible, preferring those that are closest to having room."""
    info = job.info
    wanted = len(state.jobs.startable(job, _fair_count(state, info), state.wall_ms(now_ms)))
    now = Snapshot(state, info, eligible_agents(state, info))
    agent_ids = sorted(now.rooms, key=lambda each: (missing_share(info, now.rooms[each]), each))
    later = _once_batch_work_ends(state, info, agent_ids, services)
    count = assess(later, wanted).instances if wanted else 0
    if not count:
        return None
    agents = Counter[AgentId]()
    for room in () if is_quota else later.rooms.values():
        if fitting := count_placeable(info, room, count - agents.total()):
            agents[room.agent_id] = fitting
        if agents.total() == count:
            break
    each = info.template.resources.amounts
    return Reservation(
        Purpose.STARVATION, info.role, each, count, agents, now_ms, priority=info.priority
    )


def _fair_count(state: LeaderState, job: JobInfo) -> int:
    """Return how many more instances fit into an equal share, but at least one if none runs."""
    order = state.allocator.order
    each = max(1, dominant_share(job.template.resources.scalars, order.cluster))
    fair = max(1, WHOLE_CLUSTER // max(2, len(order)) // each)
    return min(fair - state.jobs.number_running(job.name), RESERVED_MAX)


def _can_help(
    state: LeaderState, job: JobInfo, reservation: Reservation, services: _ServiceUsage, now_ms: int
) -> bool:
    """Return whether the job will be able to start on what is reserved for it."""
    if any(agent_id not in state.allocator.agents for agent_id in reservation.agents):
        return False
    if job.name not in state.jobs.queue:
        instances = (state.registry.jobs.instance(job.name, each) for each in reservation.replaces)
        is_stopping = any(each is not None and each.stopping is not None for each in instances)
        is_recent = now_ms - reservation.made_ms < STOP_WITHIN_MS
        return is_stopping or is_recent or state.jobs.is_down_in_update(job.name)
    later = _once_batch_work_ends(state, job, reservation.agents, services)
    least = job.min_started
    return bool((assess if reservation.agents else assess_limits)(later, least).instances)


def _once_batch_work_ends(
    state: LeaderState, job: JobInfo, agent_ids: Iterable[AgentId], services: _ServiceUsage
) -> Snapshot:
    """Return a snapshot in which only services are left."""
    snapshot = Snapshot(state, job, agent_ids)
    for agent_id, room in snapshot.rooms.items():
        staying = services.get(agent_id, ())
        used = total_of(each.info.resources.amounts for each in staying)
        room.free = room.total - room.total.common(used)
        room.is_failing = False
        room.running = sum(each.instance_id.job == job.name for each in staying)
    snapshot.stopped = state.jobs.number_running(job.name)
    if state.allocator.order.has_quotas:
        lasting: dict[Participant, Resources] = {}
        for task in (task for staying in services.values() for task in staying):
            holder = task.participant
            lasting[holder] = lasting.get(holder, NOTHING) + task.info.resources.amounts
        for framework_id, by_role in state.ledger.held.items():
            for role, held in by_role.items():
                holder = Participant(framework_id, role)
                snapshot.release_quota(holder, held - held.common(lasting.get(holder, NOTHING)))
    return snapshot


def _service_usage(state: LeaderState) -> _ServiceUsage:
    """Return the tasks of services that are meant to stay, which may be of an earlier version."""
    registry = state.registry
    usage = _ServiceUsage()
    for job in filter(None, map(registry.jobs.records.get, registry.jobs.running)):
        if job.info.is_service and not job.cancelled:
            for number, each in registry.jobs.instances.get(job.info.name, {}).items():
                if each.is_running and each.stopping is None:
                    task = registry.task_of_instance(job.info.name, number)
                    usage.setdefault(task.agent_id, []).append(task)
    return usage

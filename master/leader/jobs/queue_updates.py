"""Keeps the queue up to date, and wakes roles when something changes that their jobs wait for.

A job is in the queue only if it could start once other work terminates. Any other job takes no
part in fair sharing, reservations or preemption, and costs nothing until the cluster changes.
"""

from collections.abc import Iterable
from itertools import islice
from typing import Final

from trimast.master.leader.effects import LeaderEffect, propose
from trimast.master.leader.jobs.feasibility import Snapshot, find_lasting_obstacle, jobs_of
from trimast.master.leader.jobs.ready_agents import update_agent_index, update_usage_outside
from trimast.master.leader.jobs.reserved import Purpose
from trimast.master.leader.periodic import PeriodicTask
from trimast.master.leader.state import LeaderState
from trimast.master.registry.jobs.dependencies import is_blocked, validate_dependencies
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.jobs.submission import ControlJob, JobAction
from trimast.model.ids import JobName

REQUEUED_MAX: Final = 200
"""The most jobs to reassess, and the most to cancel, in one event loop iteration."""
SCANNED_MAX: Final = 2_000
"""The most agents to compare with these jobs."""
RECLAIM_OFFERS_AFTER_MS: Final = 100
"""How long a new job waits for free resources before it is compared with open offers."""


def update_jobs(state: LeaderState, names: Iterable[JobName], now_ms: int) -> None:
    """Requeue these changed jobs, and the jobs that depend on those that have finished."""
    if not state.settings.place_jobs:
        return
    jobs = state.registry.jobs
    scheduler = state.jobs
    for name in names:
        was_queued = name in scheduler.queue
        requeue(state, name, now_ms)
        job = jobs.records.get(name)
        if job is not None and name in scheduler.queue:
            wake(state, job.info.role, now_ms)
            if not was_queued:
                scheduler.uncompared.append(name)
                due_ms = now_ms + RECLAIM_OFFERS_AFTER_MS
                state.schedule_by(PeriodicTask.RECLAIM_OFFERS, due_ms, now_ms)
        if (job is None or job.ended_at_ms is not None) and name in jobs.dependents:
            requeue_soon(state, jobs.dependents[name], now_ms)
    if scheduler.reservations.has_released:
        state.offer_soon((), now_ms)


def requeue_soon(state: LeaderState, names: Iterable[JobName], now_ms: int) -> None:
    """Requeue any number of jobs, in batches."""
    state.jobs.outdated.update(dict.fromkeys(names))
    if state.jobs.outdated:
        state.schedule_by(PeriodicTask.REQUEUE_JOBS, now_ms, now_ms)


def on_services_changed(state: LeaderState, now_ms: int) -> None:
    """Requeue the jobs that services had left no room for."""
    requeue_soon(state, state.jobs.blocked_by_services, now_ms)
    state.jobs.blocked_by_services.clear()


def requeue(state: LeaderState, name: JobName, now_ms: int) -> None:
    """Put a job where it belongs: into the queue, among the unschedulable jobs, or into neither."""
    scheduler = state.jobs
    job = state.registry.jobs.records.get(name)
    scheduler.track(name)
    role = scheduler.queue.role_of(name)
    is_wanted = False
    scheduler.unschedulable.pop(name, None)
    if job is not None and job.ended_at_ms is None and job.schedule is None:
        running = scheduler.number_running(name)
        scheduler.queue.count_use(job.info, job.owner, running)
        is_wanted = _is_schedulable(state, job, now_ms)
        if is_wanted:
            scheduler.queue.add(job.info, job.owner, job.index, running)
            scheduler.waiting_since_ms.setdefault(name, state.wall_ms(now_ms))
    if not is_wanted:
        scheduler.queue.remove(name)
        scheduler.waiting_since_ms.pop(name, None)
        if role is not None and not scheduler.queue.has_role(role):
            withdraw(state, role, now_ms)
    if name in scheduler.reservations.by_job and not _needs_reservation(state, job):
        scheduler.reservations.drop(name)


def _is_schedulable(state: LeaderState, job: JobRecord, now_ms: int) -> bool:
    scheduler = state.jobs
    jobs = state.registry.jobs
    name = job.info.name
    if is_blocked(jobs, job):
        if validate_dependencies(jobs, job) is not None and not job.cancelled:
            scheduler.doomed[name] = None
            state.schedule_by(PeriodicTask.REQUEUE_JOBS, now_ms, now_ms)
        return False
    if not scheduler.startable(job, 1, state.wall_ms(now_ms)):
        scheduler.wake_for_retry(job)
        return False
    scheduler.wake_at_ms.pop(name, None)
    if name in scheduler.blocked_by_services or find_lasting_obstacle(Snapshot(state, job.info)):
        scheduler.unschedulable[name] = None
        return False
    return True


def _needs_reservation(state: LeaderState, job: JobRecord | None) -> bool:
    if job is None or job.held or job.cancelled:
        return False
    name = job.info.name
    reservation = state.jobs.reservations.by_job[name]
    if reservation.each != job.info.template.resources.amounts:
        return False
    if name in state.jobs.queue or reservation.purpose is not Purpose.REPLACEMENT:
        return name in state.jobs.queue
    if state.jobs.is_down_in_update(name):  # A rollback may need the room.
        return True
    found = ((state.registry.jobs.instance(name, n), a) for n, a in reservation.replaces.items())
    return any(each and each.is_running and each.attempt == attempt for each, attempt in found)


def wake(state: LeaderState, role: str, now_ms: int) -> None:
    """Give a role a turn in the next allocation."""
    state.jobs.over_quota.pop(role, None)
    state.jobs.wake(role)
    state.allocator.wake(jobs_of(role))
    state.offer_soon((), now_ms)


def withdraw(state: LeaderState, role: str, now_ms: int) -> None:
    """Take the jobs of a role out of fair sharing, so that others may borrow its guarantee."""
    state.jobs.over_quota.pop(role, None)
    state.jobs.rounds.pop(role, None)
    if jobs_of(role) in state.allocator.order:
        state.allocator.remove([jobs_of(role)])
        if state.jobs.over_quota:
            state.offer_soon((), now_ms)


def wake_for_changes(state: LeaderState, now_ms: int) -> None:
    """Wake the roles that freed resources or quotas may help. Call this before each allocation."""
    scheduler = state.jobs
    reservations = state.jobs.reservations
    state.update_shares()
    update_agent_index(state)
    _reassess_if_due(state, now_ms)
    _requeue_outdated(state, now_ms)  # Dependent jobs compete for what their dependency has freed.
    freed = state.ledger.take_freed()
    for agent_id in freed:
        scheduler.agents.mark_freed(agent_id)
        if agent_id not in state.allocator.agents:
            update_usage_outside(state, agent_id)
    has_released = reservations.has_released
    reservations.has_released = False
    state.allocator.reconsider(reservations.released)
    reservations.released.clear()
    has_freed = has_released or bool(freed) or scheduler.woken_at != scheduler.agents.position
    scheduler.woken_at = scheduler.agents.position
    for role in scheduler.queue.roles if has_freed or scheduler.over_quota else ():
        before = scheduler.over_quota.get(role)
        if before is None:
            is_helped = has_freed
        else:
            now = scheduler.over_quota[role] = quota_left(state, role)
            is_helped = has_released or any(now.get(n, m + 1) > m for n, m in before.items())
        if is_helped:
            scheduler.over_quota.pop(role, None)
            scheduler.wake(role)
            state.allocator.wake(jobs_of(role))


def quota_left(state: LeaderState, role: str) -> dict[tuple[bool, str], int]:
    """Return what limits and guarantees allow a role. Its jobs wait for an amount to grow."""
    order = state.allocator.order
    state.update_shares()
    parts = {True: order.headroom(role, ()), False: order.unguaranteed(jobs_of(role))}
    return {(kind, name): milli for kind, part in parts.items() for name, milli in part.items()}


def _reassess_if_due(state: LeaderState, now_ms: int) -> None:
    """Reassess all waiting jobs after agents or quotas have changed; many jobs only once a tick."""
    scheduler = state.jobs
    count = len(scheduler.unschedulable) + len(scheduler.queue)
    is_too_early = count > REQUEUED_MAX and (scheduler.outdated or now_ms < scheduler.reassess_ms)
    if scheduler.is_cluster_changed and not is_too_early:
        scheduler.is_cluster_changed = False
        scheduler.reassess_ms = now_ms + state.settings.tick_ms
        scheduler.blocked_by_services.clear()
        scheduler.outdated |= scheduler.unschedulable
        scheduler.outdated.update(dict.fromkeys(scheduler.waiting_since_ms))


def _requeue_outdated(state: LeaderState, now_ms: int) -> None:
    scheduler = state.jobs
    scanned_max = scheduler.agents.scanned + SCANNED_MAX
    for name in list(islice(scheduler.outdated, REQUEUED_MAX)):
        if scheduler.agents.scanned >= scanned_max:
            break
        del scheduler.outdated[name]
        update_jobs(state, (name,), now_ms)
    if scheduler.outdated:
        state.reschedule(PeriodicTask.REQUEUE_JOBS, now_ms, is_more=True)


def requeue_jobs(state: LeaderState, now_ms: int) -> list[LeaderEffect]:
    """Requeue a batch of outdated jobs, and cancel jobs whose dependencies have failed."""
    scheduler = state.jobs
    jobs = state.registry.jobs
    queued = len(scheduler.queue)
    _requeue_outdated(state, now_ms)
    if len(scheduler.queue) > queued:  # A dependent job does not wait for the offer interval.
        state.schedule_by(PeriodicTask.MAKE_OFFERS, now_ms, now_ms)
    effects: list[LeaderEffect] = []
    for name in scheduler.take(scheduler.doomed, REQUEUED_MAX):
        job = jobs.records.get(name)
        if job is not None and (reason := validate_dependencies(jobs, job)) is not None:
            cancel = ControlJob(name, JobAction.CANCEL, reason, is_for_dependency=True)
            effects.append(propose(state, cancel, now_ms))
    if scheduler.doomed:
        state.reschedule(PeriodicTask.REQUEUE_JOBS, now_ms, is_more=True)
    return effects


def retry_instances(state: LeaderState, now_ms: int) -> list[LeaderEffect]:
    """Wake the jobs that wait for time to pass: for a retry, or for an agent that they avoid."""
    state.reschedule(PeriodicTask.RETRY_INSTANCES, now_ms, is_more=False)
    scheduler = state.jobs
    wall_ms = state.wall_ms(now_ms)
    due = [name for name, wake_at_ms in scheduler.wake_at_ms.items() if wake_at_ms <= wall_ms]
    due += scheduler.take(scheduler.backing_off, REQUEUED_MAX)
    update_jobs(state, due[:REQUEUED_MAX], now_ms)
    requeue_soon(state, due[REQUEUED_MAX:], now_ms)
    # Losing an agent or a framework changes quotas without freeing anything.
    update_agent_index(state)
    if scheduler.over_quota or (scheduler.is_cluster_changed and scheduler.has_waiting):
        state.offer_soon((), now_ms)
    return []

"""Keeps the queue up to date, and wakes roles when something changes that their jobs wait for.

A job is in the queue only if it could start once other work terminates. Any other job takes no
part in fair sharing, reservations or preemption, and costs nothing until the cluster changes.
"""

from collections.abc import Iterable
from itertools import islice
from math import isclose
from typing import Final

from msgspec.structs import replace

from trimast.master.leader.batches import take_batch
from trimast.master.leader.context import LeaderContext
from trimast.master.leader.effects import LeaderEffect, propose
from trimast.master.leader.periodic import PeriodicTask
from trimast.master.leader.results.copy_schedule import examine_soon
from trimast.master.leader.scheduler.feasibility import Snapshot, find_lasting_obstacle, jobs_of
from trimast.master.leader.scheduler.memory.needs import UNKNOWN_NEED, Need
from trimast.master.leader.scheduler.memory.queue import Profile
from trimast.master.leader.scheduler.memory.reservations import Purpose
from trimast.master.leader.scheduler.memory.searches import QuotaLeft
from trimast.master.leader.scheduler.memory.user_usage import JobUse
from trimast.master.leader.scheduler.memory.waiting_jobs import RequeueBacklog
from trimast.master.leader.scheduler.ready_agents import update_agent_index, update_usage_outside
from trimast.master.leader.scheduler.starvation import find_wait_start
from trimast.master.leader.scheduler.state import JobScheduler
from trimast.master.registry.job_commands.dependencies import (
    is_blocked,
    is_healthy,
    pending_dependencies,
    pending_inputs,
    validate_dependencies,
)
from trimast.master.registry.job_commands.submission import (
    ControlJob,
    JobAction,
    uses_rolling_restart,
)
from trimast.master.registry.jobs.cohorts import find_cohort
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.jobs.state import JobsState
from trimast.master.registry.jobs.teams import find_payer
from trimast.master.registry.jobs.version_targets import split_by_version
from trimast.model.ids import JobName
from trimast.model.jobs.info import Dependency

REQUEUED_MAX: Final = 50
"""The most jobs to reassess, and the most to cancel, in one event loop iteration."""
SCANNED_MAX: Final = 2_000
"""The most agents to compare with these jobs."""
AGENTS_PER_NEED: Final = 3
"""Reading a need in the queue counts as comparing this many agents."""
DRIFT_MAX: Final = 0.1
"""Many classes are ordered anew only when a total of the cluster has changed by this fraction."""
BEGIN_CHECKED_EVERY_MS: Final = 600_000
"""The longest wait for a `begin` without a check, because the wall clock may be adjusted."""
RECLAIM_OFFERS_AFTER_MS: Final = 100
"""How long a new job waits for free resources before it is compared with open offers."""


def update_jobs(state: JobScheduler, names: Iterable[JobName], now_ms: int) -> None:
    """Requeue these changed jobs, and the jobs that depend on those that have finished."""
    if not state.settings.place_jobs:
        return
    jobs = state.registry.jobs
    for name in names:
        was_queued = name in state.queue
        requeue(state, name, now_ms)
        job = jobs.records.get(name)
        if job is not None and name in state.queue:
            wake(state, job.info.policy.role, now_ms)
            if not was_queued:
                due_ms = now_ms + RECLAIM_OFFERS_AFTER_MS
                state.schedule_by(PeriodicTask.RECLAIM_OFFERS, due_ms, now_ms)
        if name in state.waiting.watched_numbers:
            _release_watchers_of_instances(state, name, now_ms)
        if name in jobs.dependents and (job is None or _may_release(state, job)):
            _release_dependents(state, name, now_ms)
        if job is not None and job.awaits_copies:
            examine_soon(state, state.transfers, name, now_ms)
        is_over = job is not None and (job.ended_at_ms is not None or jobs.is_copying(job))
        if is_over and state.queue:
            # Its room would otherwise idle until the next offers.
            state.schedule_by(PeriodicTask.MAKE_OFFERS, now_ms, now_ms)
    if state.reservations.has_released:
        state.offer_soon((), now_ms)


def _may_release(state: JobScheduler, job: JobRecord) -> bool:
    """Return whether a job has finished, or is a healthy service for which others wait."""
    if job.ended_at_ms is not None:
        return True
    if not job.info.policy.is_service:
        return False
    is_awaited = Dependency(job.info.name) in state.waiting.watchers
    return is_awaited and is_healthy(state.registry, job)


def _release_dependents(state: JobScheduler, name: JobName, now_ms: int) -> None:
    """Requeue the dependents of a finished job. Starts wait only for those that it may release."""
    dependents = state.registry.jobs.dependents[name]
    released = state.waiting.watchers.get(Dependency(name), {})
    if not state.inheritance.is_complete:
        released = dependents  # An unread job watches nothing yet.
    state.backlog.defer(dependents)
    requeue_soon(state, state.backlog, released, now_ms)


def _release_watchers_of_instances(state: JobScheduler, name: JobName, now_ms: int) -> None:
    """Requeue the jobs that wait for single instances of a changed job, if those have finished."""
    jobs = state.registry.jobs
    waiting = state.waiting
    job = jobs.records.get(name)
    numbers = list(waiting.watched_numbers[name])
    if job is not None and job.ended_at_ms is None:
        # This spares a call for each instance that has yet to start.
        begun = (number for number in numbers if number < job.next or job.withdrawn)
        numbers = [number for number in begun if jobs.find_outcome(job, number)]
    for number in numbers:
        released = waiting.watchers[Dependency(name, number=number)]
        requeue_soon(state, state.backlog, released, now_ms)


def requeue_soon(
    state: LeaderContext, backlog: RequeueBacklog, names: Iterable[JobName], now_ms: int
) -> None:
    """Requeue any number of jobs, in batches."""
    backlog.add(names)
    if backlog.outdated or backlog.deferred:
        state.schedule_by(PeriodicTask.REQUEUE_JOBS, now_ms, now_ms)


def on_services_changed(state: JobScheduler, now_ms: int) -> None:
    """Requeue the jobs that services had left no room for."""
    requeue_soon(state, state.backlog, state.waiting.blocked_by_services, now_ms)
    state.waiting.blocked_by_services.clear()


def requeue(state: JobScheduler, name: JobName, now_ms: int) -> None:
    """Put a job where it belongs: into the queue, among the unschedulable jobs, or into neither."""
    job = state.registry.jobs.records.get(name)
    state.track(name)
    if name in state.traffic.followers.named:
        state.traffic.followers.changed |= state.traffic.followers.named[name]
        state.schedule_by(PeriodicTask.ROUTE_SERVICES, now_ms, now_ms)
    if name in state.spreading:
        state.reschedule(PeriodicTask.SPREAD_SERVICES, now_ms, is_more=False)
    if name in state.on_every_agent:
        state.reschedule(PeriodicTask.COVER_AGENTS, now_ms, is_more=False)
    census = state.registry.jobs.census
    if successor := state.inheritance.replace_head(census, name, state.starts.numbers):
        update_jobs(state, (successor,), now_ms)
    if kept_on := state.reservations.kept_on.pop(name, None):
        state.reservations.note_released(kept_on)
    role = state.queue.role_of(name)
    is_wanted = False
    state.waiting.unschedulable.pop(name, None)
    state.waiting.unwatch(name)
    state.backlog.deferred.pop(name, None)
    if job is not None and job.ended_at_ms is None and job.schedule is None:
        running = state.number_running(name)
        _count_use(state, job, running, now_ms)
        is_wanted = _is_schedulable(state, job, now_ms)
        if is_wanted or name in state.waiting.unschedulable:
            profile = _classify(state, job)
            state.queue.add(
                job.info, job.owner, job.index, running, profile, is_schedulable=is_wanted
            )
        if is_wanted:
            _begin_wait(state, job, now_ms)
    if not is_wanted:
        if name not in state.waiting.unschedulable:
            state.queue.remove(name)
        state.waiting.end_wait(name)
    if role is not None and not state.queue.has_role(role):  # Its role may have changed.
        withdraw(state, role, now_ms)
    reservation = state.reservations.by_job.get(name)
    if reservation is None:
        return
    if job is not None and reservation.role != job.info.policy.role:
        state.reservations.drop(name)
        return
    if reservation.awaits_agents and name in state.waiting.unschedulable:
        return  # The job may only lack the agents that have yet to connect to this leader.
    if not _needs_reservation(state.registry.jobs, state, job):
        state.reservations.drop(name)


def _count_use(state: JobScheduler, job: JobRecord, running: int, now_ms: int) -> None:
    """Count what a job holds toward the share and the limits of its user."""
    use = None
    if held := state.ledger.held_by_job.get(job.info.name):
        payer = find_payer(state.registry, job)
        use = JobUse(job.owner, payer, held, running, job.info.time_limit_ms)
    if state.queue.count_use(job.info.name, use):
        _wake_for_user_limits(state, now_ms)


def _wake_for_user_limits(state: JobScheduler, now_ms: int) -> None:
    """Let the other jobs of a user start, even if no agent has gained room."""
    if state.registry.job_rules:
        state.searches.woken_at = -1
        state.offer_soon((), now_ms)


def on_grants_changed(state: JobScheduler, now_ms: int) -> None:
    """Requeue the shared jobs, whose submitters may have left their teams."""
    requeue_soon(state, state.backlog, state.queue.usage.shared, now_ms)
    _wake_for_user_limits(state, now_ms)


def _begin_wait(state: JobScheduler, job: JobRecord, now_ms: int) -> None:
    name = job.info.name
    waiting = state.waiting
    waiting.begin_wait(name, state.clock_ms(now_ms))
    since_ms = waiting.starving.since_ms.get(name) or find_wait_start(state, job, now_ms)
    waiting.starving.add(name, since_ms)
    state.reservations.needs_review = True


def _is_schedulable(state: JobScheduler, job: JobRecord, now_ms: int) -> bool:
    jobs = state.registry.jobs
    name = job.info.name
    if is_blocked(state.registry, job) or pending_inputs(jobs, job):
        pending = pending_dependencies(state.registry, job) or pending_inputs(jobs, job)
        if pending and not job.held:
            newest = max(pending, key=lambda dependency: jobs.records[dependency.job].index)
            state.waiting.watch(name, newest)  # It is likely to finish last.
            if jobs.records[newest.job].info.policy.is_service:
                state.waiting.back_off(name)  # It also becomes healthy if its agent returns.
        if validate_dependencies(jobs, job) is not None and not job.cancelled:
            state.backlog.doomed[name] = None
            state.schedule_by(PeriodicTask.REQUEUE_JOBS, now_ms, now_ms)
        return False
    if job.info.policy.begin_ms and job.is_early(state.wall_ms(now_ms)):
        wait_ms = min(job.info.policy.begin_ms - state.wall_ms(now_ms), BEGIN_CHECKED_EVERY_MS)
        state.waiting.set_retry(name, state.clock_ms(now_ms) + wait_ms)
        return False
    versions = split_by_version(jobs, job)
    due = [version for version in versions if state.startable(version, 1, state.clock_ms(now_ms))]
    if len(due) < len(versions):
        state.wake_for_retry(job)
    elif any(version.info.run.claims for version in due):
        # The due instances may wait for their data, while a later one has room on its own agent.
        state.wake_for_retry(job, from_ms=state.clock_ms(now_ms) + 1)
    else:
        state.waiting.clear_retry(name)
    if not due:
        if name in jobs.ranges:
            state.waiting.back_off(name)  # An overdue range makes way for another one.
        return False
    # During an update, one version that services leave no room for must not block the others.
    is_set_aside = name in state.waiting.blocked_by_services and len(versions) == 1
    if is_set_aside or all(find_lasting_obstacle(Snapshot(state, version.info)) for version in due):
        state.waiting.unschedulable[name] = None
        return False
    return True


def _classify(state: JobScheduler, job: JobRecord) -> Profile:
    """Return all that `feasibility.py` reads from a job, apart from its role and its reservation.

    Source: the equivalence classes in Verma et al., "Large-scale cluster management at Google with
    Borg", EuroSys 2015, section 3.4.
    """
    jobs = state.registry.jobs
    info = job.info
    has_own_room = bool(info.run.claims) and info.policy.is_service
    has_own_quota = info.name in state.lost.replaceable
    if job.has_mixed_versions or has_own_room or has_own_quota:
        # It has several needs, or may use what is kept from all other jobs.
        return Profile(UNKNOWN_NEED, info.name)
    need = Need.of(info)
    if info.policy.is_gang:
        waiting = job.unstarted + jobs.number_idle(info.name)
        need = replace(need, instances=min(need.instances, waiting))
    cohort = find_cohort(job)
    has_attempts = info.name in jobs.running or state.starts.count(info.name)
    if cohort is None or has_attempts or info.name in state.waiting.blocked_by_services:
        return Profile(need, info.name)  # Its own past decides which agents it can use.
    return Profile(need, cohort)


def first_in_line(state: JobScheduler, job: JobRecord, now_ms: int) -> JobRecord:
    """Return a queued job at the version that has the first claim on room."""
    versions = split_by_version(state.registry.jobs, job)
    for version in versions[:-1]:
        is_due = bool(state.startable(version, 1, state.clock_ms(now_ms)))
        if is_due and find_lasting_obstacle(Snapshot(state, version.info)) is None:
            return version
    return versions[-1]


def _needs_reservation(jobs: JobsState, scheduler: JobScheduler, job: JobRecord | None) -> bool:
    if job is None or job.held or job.cancelled:
        return False
    name = job.info.name
    reservation = scheduler.reservations.by_job[name]
    planned = job.at_version(reservation.version)
    if reservation.per_instance != planned.info.run.template.resources.amounts:
        return False  # The room was planned for another version of the job.
    is_awaited = any(waiting.version == planned.version for waiting in split_by_version(jobs, job))
    if is_awaited and name in scheduler.queue:
        return True
    if reservation.purpose is not Purpose.REPLACEMENT:
        return False
    if is_awaited and scheduler.is_down_in_update(name):  # A rollback may need the room.
        return True
    # A replacement is not queued while the attempt that it replaces still holds its place.
    for number, attempt in reservation.replaces.items():
        instance = jobs.instance(name, number)
        if instance is not None and instance.is_running and instance.attempt == attempt:
            return True
    return False


def wake(state: JobScheduler, role: str, now_ms: int) -> None:
    """Give a role a turn in the next allocation."""
    state.searches.over_quota.pop(role, None)
    if search := state.searches.for_room.get(role):
        search.tried_holders.clear()  # A changed class is examined again in any case.
    state.allocator.wake(jobs_of(role))
    state.offer_soon((), now_ms)


def withdraw(state: JobScheduler, role: str, now_ms: int) -> None:
    """Take the jobs of a role out of fair sharing, so that others may borrow its guarantee."""
    state.searches.forget(role)
    if jobs_of(role) in state.allocator.order:
        state.allocator.remove([jobs_of(role)])
        # Roles that wait for a quota may now borrow the guarantee.
        if state.searches.over_quota:
            state.offer_soon((), now_ms)


def wake_for_changes(state: JobScheduler, now_ms: int) -> None:
    """Wake the roles that freed resources or quotas may help. Call this before each allocation."""
    state.reservations.now_ms = now_ms
    state.update_shares()
    update_agent_index(state)
    state.backlog.add(state.ledger.take_written_off())
    _rescale_if_due(state)
    _reassess_if_due(state, now_ms)
    _requeue_outdated(state, now_ms)  # Dependent jobs compete for what their dependency has freed.
    wake_for_room(state)


def wake_for_room(state: JobScheduler) -> None:
    """Wake the roles that freed resources, released reservations or larger quotas may help."""
    freed = state.ledger.take_freed()
    for agent_id in freed:
        state.agent_index.mark_freed(agent_id)
        state.reservations.forget_exited(agent_id, state.registry.tasks)
        if agent_id not in state.allocator.agents:
            update_usage_outside(state.allocator, state.ledger, agent_id)
    has_released = state.reservations.has_released
    state.allocator.reconsider(state.reservations.released)
    searches = state.searches
    has_freed = has_released or bool(freed) or searches.woken_at != state.agent_index.position
    searches.woken_at = state.agent_index.position
    if has_freed:
        for search in searches.for_room.values():
            search.is_outdated = True
            search.released.update(state.reservations.released)
            search.tried_holders.clear()
    state.reservations.clear_released()
    if not has_freed and not searches.over_quota:
        return
    for role in state.queue.roles:
        quota_before = searches.over_quota.get(role)
        if quota_before is None:
            # The freed resources may suit none of its jobs. The turn finds that out.
            is_helped = has_freed
        else:
            quota_now = quota_left(state, role)
            searches.over_quota[role] = quota_now
            # Reservations count against quotas too, but `quota_left` does not include them.
            is_helped = has_released or has_grown(quota_before, quota_now)
            is_helped |= has_freed and bool(state.registry.job_rules)  # A user may use less.
        if is_helped:
            searches.over_quota.pop(role, None)
            state.allocator.wake(jobs_of(role))


def quota_left(state: LeaderContext, role: str) -> QuotaLeft:
    """Return what limits and guarantees allow a role. Its jobs wait for an amount to grow."""
    order = state.allocator.order
    if not order.has_quotas:
        return {}
    state.update_shares()
    parts = {"limit": order.headroom(role, ()), "guarantee": order.unguaranteed(jobs_of(role))}
    return {(kind, name): milli for kind, part in parts.items() for name, milli in part.items()}


def has_grown(before: QuotaLeft, after: QuotaLeft) -> bool:
    # An amount that is absent has become unlimited.
    return any(key not in after or after[key] > milli for key, milli in before.items())


def _rescale_if_due(state: JobScheduler) -> None:
    """Let the shares of users and jobs follow the size of the cluster."""
    queue = state.queue
    totals = state.allocator.order.cluster
    if totals == queue.cluster:
        return
    # No job starts while the order is restored, so that must not follow every agent that joins.
    is_similar = all(
        isclose(totals.get(name, 0), queue.cluster.get(name, 0), rel_tol=DRIFT_MAX)
        for name in totals | queue.cluster
    )
    if len(queue.classes) <= REQUEUED_MAX or not is_similar:
        state.backlog.add(queue.rescale(totals))


def _reassess_if_due(state: JobScheduler, now_ms: int) -> None:
    """Reassess all classes after agents or quotas have changed; many classes only once a tick."""
    backlog = state.backlog
    if not backlog.is_cluster_changed:
        return
    classes = state.queue.classes
    if len(classes) > REQUEUED_MAX and (backlog.unassessed or now_ms < backlog.reassess_ms):
        return  # The change stays recorded, and `retry_instances` brings it up again.
    state.waiting.blocked_by_services.clear()
    backlog.begin_reassessment(classes, next_ms=now_ms + state.settings.tick_ms)


def count_scanned(scheduler: JobScheduler) -> int:
    """Return a running total of the effort of requeuing, in the unit of `SCANNED_MAX`."""
    return scheduler.agent_index.scanned + AGENTS_PER_NEED * scheduler.queue.work


def _requeue_outdated(state: JobScheduler, now_ms: int) -> None:
    backlog = state.backlog
    scanned_max = count_scanned(state) + SCANNED_MAX
    names = list(islice(backlog.outdated, REQUEUED_MAX))
    for name in names:
        if count_scanned(state) >= scanned_max:
            break
        del backlog.outdated[name]
        update_jobs(state, (name,), now_ms)
    for _ in range(REQUEUED_MAX - len(names)):
        if count_scanned(state) >= scanned_max:
            break
        if backlog.unassessed:
            _reassess_next_class(state, now_ms)
        elif backlog.deferred:
            update_jobs(state, take_batch(backlog.deferred, 1), now_ms)
        else:
            break
    if backlog.outdated or backlog.unassessed or backlog.deferred:
        state.reschedule(PeriodicTask.REQUEUE_JOBS, now_ms, is_more=True)


def _reassess_next_class(state: JobScheduler, now_ms: int) -> None:
    """Requeue the first job of a class. The others follow only if that job leaves the class."""
    unassessed = state.backlog.unassessed
    job_class = unassessed.pop()
    if not job_class.members:
        return
    head = job_class.head
    update_jobs(state, (head,), now_ms)
    if job_class.members and job_class.head != head:
        unassessed.append(job_class)


def requeue_jobs(state: JobScheduler, now_ms: int) -> list[LeaderEffect]:
    """Requeue a batch of outdated jobs, and cancel jobs whose dependencies have failed."""
    jobs = state.registry.jobs
    queued = len(state.queue)
    _requeue_outdated(state, now_ms)
    if len(state.queue) > queued:  # A dependent job does not wait for the offer interval.
        state.schedule_by(PeriodicTask.MAKE_OFFERS, now_ms, now_ms)
    cancellations = _take_doomed(jobs, state.backlog)
    if state.backlog.doomed:
        state.reschedule(PeriodicTask.REQUEUE_JOBS, now_ms, is_more=True)
    return [propose(state, cancel, now_ms) for cancel in cancellations]


def _take_doomed(jobs: JobsState, backlog: RequeueBacklog) -> list[ControlJob]:
    """Return the commands that cancel a batch of jobs whose dependencies have failed."""
    cancellations: list[ControlJob] = []
    for name in take_batch(backlog.doomed, REQUEUED_MAX):
        job = jobs.records.get(name)
        # The dependency may have been retried since the job was found doomed.
        if job is not None and (reason := validate_dependencies(jobs, job)) is not None:
            cancel = ControlJob(name, JobAction.CANCEL, reason, is_for_dependency=True)
            cancellations.append(cancel)
    return cancellations


def retry_instances(state: JobScheduler, now_ms: int) -> list[LeaderEffect]:
    """Wake the jobs that wait for time to pass: for a retry, or for an agent that they avoid."""
    state.reschedule(PeriodicTask.RETRY_INSTANCES, now_ms, is_more=False)
    due = state.waiting.take_due(state.clock_ms(now_ms), REQUEUED_MAX)
    update_jobs(state, due[:REQUEUED_MAX], now_ms)
    requeue_soon(state, state.backlog, due[REQUEUED_MAX:], now_ms)
    # Losing an agent or a framework changes quotas without freeing anything.
    update_agent_index(state)
    if state.searches.over_quota or (state.backlog.is_cluster_changed and state.has_waiting):
        state.offer_soon((), now_ms)
    return []


def restart_instances(state: JobScheduler, name: JobName, now_ms: int) -> None:
    """Restart the instances of a job. A service gets a rolling restart, to stay available."""
    job = state.registry.jobs.records.get(name)
    if job is not None and uses_rolling_restart(job):
        state.rollouts.begin_restart(name)
    else:
        stop_later(state, name, now_ms)


def stop_later(state: JobScheduler, name: JobName, now_ms: int) -> None:
    """Schedule all instances of a cancelled or restarted job to be stopped in batches."""
    if name in state.registry.jobs.finished:
        return
    state.stops.add(name, state.registry.jobs.instances.get(name, ()))
    state.schedule_by(PeriodicTask.STOP_INSTANCES, now_ms, now_ms)

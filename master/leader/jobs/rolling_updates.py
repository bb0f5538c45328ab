"""Performs rolling updates and rolling restarts of services.

The next instances are replaced once the new ones have been healthy for some time. If a new instance
fails, the service is rolled back. If no new instance fits, nothing is stopped.
"""

from trimast.master.leader.effects import LeaderEffect, propose
from trimast.master.leader.events import CommandDecided
from trimast.master.leader.jobs.health import is_instance_up
from trimast.master.leader.jobs.memory.rollouts import Rollouts
from trimast.master.leader.jobs.prefetch import prefetched_tasks, revoke_prefetched
from trimast.master.leader.jobs.queue_updates import update_jobs
from trimast.master.leader.jobs.replacements import (
    ReplacementContext,
    keep_room_for_replacements,
    replace_instances,
)
from trimast.master.leader.jobs.stops import needs_restart, stop_later
from trimast.master.leader.periodic import PeriodicTask
from trimast.master.leader.state import LeaderState
from trimast.master.registry.jobs.records import JobRecord, StopReason
from trimast.master.registry.jobs.submission import FinishUpdate, ScaleJob, SubmitJob
from trimast.model.ids import TaskId
from trimast.model.jobs.info import task_id_of
from trimast.model.refusal import Refused


def on_job_changed(
    state: LeaderState, command: SubmitJob | ScaleJob, event: CommandDecided, now_ms: int
) -> list[LeaderEffect]:
    if isinstance(event.outcome, Refused):
        return []
    if isinstance(command, SubmitJob):
        name = command.info.name
    else:
        name = command.job
    # The changed job may fit where the previous one did not.
    state.jobs.waiting.blocked_by_services.pop(name, None)
    update_jobs(state, (name,), now_ms)
    keep_room_for_replacements(state, name, now_ms)
    job = state.registry.jobs.records.get(name)
    if job is not None and job.is_updating and isinstance(command, SubmitJob):
        state.jobs.failing.forget(name)  # Agents that failed the previous version may run this one.
    if job is not None and job.has_surplus:
        stop_later(state, name, now_ms)
    # The limits under which these tasks were prefetched may have changed.
    return revoke_prefetched(state.agents, prefetched_tasks(state.registry, name))


def advance_rolling_updates(state: LeaderState, now_ms: int) -> list[LeaderEffect]:
    """Advance one rolling update per event loop iteration."""
    rollouts = state.jobs.rollouts
    name = rollouts.take_unchecked()
    state.reschedule(PeriodicTask.ADVANCE_ROLLING_UPDATES, now_ms, is_more=bool(rollouts.unchecked))
    if name is None or name not in rollouts.by_job:
        return []
    job = state.registry.jobs.records.get(name)
    if job is None or job.held or job.cancelled or not state.settings.place_jobs:
        return []
    keep_room_for_replacements(state, job.info.name, now_ms)
    return _next_step(state, rollouts, job, now_ms)


def _next_step(
    state: ReplacementContext, rollouts: Rollouts, job: JobRecord, now_ms: int
) -> list[LeaderEffect]:
    name = job.info.name
    registry = state.registry
    rollout = rollouts.by_job[name]
    healthy_since_ms: dict[TaskId, int] = {}
    old: list[int] = []
    down = 0
    for number, instance in registry.jobs.instances.get(name, {}).items():
        if job.is_updating and instance.version == job.version and instance.failures:
            error = rollout.last_error or "it has failed"
            failed = FinishUpdate(name, job.version, f"instance {number}: {error}")
            return [propose(state, failed, now_ms)]
        if number >= job.info.count:
            continue
        is_old = instance.version != job.version or needs_restart(registry, job, number, instance)
        if is_old and instance.is_running and not instance.stopping:
            old.append(number)
            continue
        task_id = task_id_of(name, number, instance.attempt)
        is_up = instance.has_done_its_work
        if is_instance_up(registry, name, number):
            is_up = True
            since_ms = rollout.healthy_since_ms.get(task_id, now_ms)
            healthy_since_ms[task_id] = since_ms
            if now_ms - since_ms >= job.info.policy.update.healthy_ms:
                rollout.proven.add((number, instance.version))
        # An instance counts against `max_parallel` until it is proven and its surge is over, so
        # that a version which fails late does not replace all instances first.
        is_proven = is_up and (number, job.version) in rollout.proven
        if not is_proven or instance.outgoing is not None:
            down += 1
    # Tasks that are not up now drop out, so their healthy time starts again.
    rollout.healthy_since_ms = healthy_since_ms
    if not job.info.count and job.good is not None:
        return []  # The new version is unproven until the service has instances again.
    if not old and not down:
        if job.is_updating:
            return [propose(state, FinishUpdate(name, job.version), now_ms)]
        rollouts.end(name)  # The end of a restart needs no command.
        return []
    limit = job.info.policy.update.max_parallel - down
    if limit <= 0:
        return []
    # Replace unhealthy instances first, since that costs no availability.
    old.sort(key=lambda number: (is_instance_up(registry, name, number), number))
    reason = StopReason.UPDATED if job.is_updating else StopReason.RESTARTED
    replaced, effects = replace_instances(
        state, job, old, limit=limit, reason=reason, now_ms=now_ms
    )
    if old and not replaced:
        rollouts.without_room.add(name)
    else:
        rollouts.without_room.discard(name)
    return effects

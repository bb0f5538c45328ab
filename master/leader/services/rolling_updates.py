"""Performs rolling updates and rolling restarts of services.

The next instances are replaced once the new ones have been healthy for some time. If a new instance
fails, or none becomes healthy before the deadline, the service is rolled back. If no new instance
fits, nothing is stopped.
"""

from collections.abc import Mapping
from typing import Final, NamedTuple

from msgspec import Struct, field

from trimast.master.leader.context import LeaderContext
from trimast.master.leader.effects import LeaderEffect, propose
from trimast.master.leader.events import CommandDecided
from trimast.master.leader.grace_periods import kill_tasks
from trimast.master.leader.liveness.tracker import AgentTracker
from trimast.master.leader.periodic import PeriodicTask
from trimast.master.leader.scheduler.memory.rollouts import Rollout, Rollouts
from trimast.master.leader.scheduler.queue_updates import stop_later, update_jobs
from trimast.master.leader.scheduler.ranges import recall_ranges
from trimast.master.leader.scheduler.state import JobScheduler
from trimast.master.leader.services.deadlines import describe_stall, is_overdue
from trimast.master.leader.services.health import is_instance_up, is_known_up
from trimast.master.leader.services.replacements import (
    find_wait,
    keep_room_for_replacements,
    replace_instances,
)
from trimast.master.registry.job_commands.dependencies import is_blocked
from trimast.master.registry.job_commands.submission import FinishUpdate, ScaleJob, SubmitJob
from trimast.master.registry.jobs.records import Instance, JobRecord, StopReason
from trimast.master.registry.jobs.version_targets import (
    list_on_trial,
    needs_restart,
    next_version,
    runs_other_version,
)
from trimast.master.registry.services.progress import FinishRestart, RecordProgress
from trimast.master.registry.services.surges import outgoing_task
from trimast.master.registry.state import RegistryState
from trimast.model.ids import TaskId
from trimast.model.jobs.info import task_id_of
from trimast.model.refusal import Refused

POSTPONED_EVERY_MS: Final = 10_000


class _Survey(Struct):
    """The instances of a service at one step of its rollout.

    Attributes:
        old: Those that can be replaced now.
        leaving: Those that are stopping for another reason, and will return in an earlier version.
        unproven: Those that were replaced, and count against `max_parallel`.
        newly_proven: Those whose proof the registry lacks, by version.
        is_proving: Whether a new instance is healthy, and only has to stay so.
    """

    old: list[int] = field(default_factory=list)
    leaving: list[int] = field(default_factory=list)
    unproven: list[int] = field(default_factory=list)
    newly_proven: dict[int, list[int]] = field(default_factory=dict)
    is_proving: bool = False


def on_job_changed(
    state: JobScheduler, command: SubmitJob | ScaleJob, event: CommandDecided, now_ms: int
) -> list[LeaderEffect]:
    if isinstance(event.outcome, Refused):
        return []
    if isinstance(command, SubmitJob):
        name = command.info.name
    else:
        name = command.job
    # The changed job may fit where the previous one did not.
    state.waiting.blocked_by_services.pop(name, None)
    update_jobs(state, (name,), now_ms)
    keep_room_for_replacements(state, name, now_ms)
    job = state.registry.jobs.records.get(name)
    if job is not None and job.is_updating and isinstance(command, SubmitJob):
        state.failing.forget(name)  # Agents that failed the previous version may run this one.
    if job is not None and job.has_surplus:
        stop_later(state, name, now_ms)
    if name in state.on_every_agent:
        state.schedule_by(PeriodicTask.COVER_AGENTS, now_ms, now_ms)
    return recall_ranges(state, name)  # Their followers belong to the job as it was.


def on_rollout_finished(
    state: JobScheduler, command: FinishUpdate | FinishRestart, event: CommandDecided, now_ms: int
) -> list[LeaderEffect]:
    name = command.job
    job = state.registry.jobs.records.get(name)
    if isinstance(event.outcome, Refused):
        return []
    if job is not None and not (job.is_updating or job.progress):
        has_restart_left = isinstance(command, FinishUpdate) and job.restart_before > 0
        if not has_restart_left:
            state.rollouts.end(name)
    state.rollouts.without_room.discard(name)
    state.waiting.blocked_by_services.pop(name, None)
    update_jobs(state, (name,), now_ms)
    keep_room_for_replacements(state, name, now_ms)
    if job is not None and job.has_surplus:  # A rollback may have restored fewer items.
        stop_later(state, name, now_ms)
    return kill_tasks(state, event.outcome.tasks)


def advance_rolling_updates(state: JobScheduler, now_ms: int) -> list[LeaderEffect]:
    """Advance one rolling update per event loop iteration."""
    rollouts = state.rollouts
    name = rollouts.take_unchecked()
    state.reschedule(PeriodicTask.ADVANCE_ROLLING_UPDATES, now_ms, is_more=bool(rollouts.unchecked))
    if name is None or name not in rollouts.by_job:
        return []
    job = state.registry.jobs.records.get(name)
    if job is None or job.held or job.cancelled or not state.settings.place_jobs:
        return []
    keep_room_for_replacements(state, job.info.name, now_ms)
    if job.is_updating and job.progress is None:
        return [propose(state, RecordProgress(name, job.version, ()), now_ms)]
    if job.is_early(state.wall_ms(now_ms)) or is_blocked(state.registry, job):
        return _postpone_deadline(state, job, now_ms)
    # After a failover or a partition, agents may report that their instances have become healthy.
    is_settling = state.listening_ms(now_ms) < state.brake.grace_until_ms
    counted_ms = state.clock_ms(now_ms - rollouts.extension_ms(job))
    is_late = not is_settling and is_overdue(job, counted_ms)
    return _next_step(state, rollouts, job, now_ms, is_late=is_late)


def _postpone_deadline(state: LeaderContext, job: JobRecord, now_ms: int) -> list[LeaderEffect]:
    """Keep the wait for a `begin` or a dependency from counting as a lack of progress."""
    if job.progress is None or state.clock_ms(now_ms) - job.progress.at_ms < POSTPONED_EVERY_MS:
        return []
    return [propose(state, RecordProgress(job.info.name, job.version, ()), now_ms)]


def _next_step(
    state: JobScheduler, rollouts: Rollouts, job: JobRecord, now_ms: int, *, is_late: bool
) -> list[LeaderEffect]:
    name = job.info.name
    rollout = rollouts.by_job[name]
    rollout.wait = None
    instances = state.registry.jobs.instances.get(name, {})
    failed = _find_failed_instance(job, instances)
    if failed is not None:
        error = rollout.last_error or "it has failed"
        return [propose(state, _finish(job, f"instance {failed}: {error}"), now_ms)]
    _measure_health(state.registry, state.agents, rollout, job, now_ms)
    survey = _survey(state.registry, state.agents, rollout, job)
    # A new version is unproven until the service has instances.
    is_untried = job.good is not None and all(number >= job.info.count for number in instances)
    if not (survey.old or survey.leaving or survey.unproven or is_untried):
        if job.is_updating or job.progress is not None:
            return [propose(state, _finish(job), now_ms)]
        rollouts.end(name)
        return []
    is_restarting = job.restart_before > 0 and bool(survey.old or survey.leaving)
    if is_restarting and job.progress is None:
        # A stored restart may have no deadline yet.
        return [propose(state, RecordProgress(name, job.version, ()), now_ms)]
    effects: list[LeaderEffect] = []
    if survey.newly_proven and job.progress is not None:
        for version, numbers in survey.newly_proven.items():
            effects.append(propose(state, RecordProgress(name, version, tuple(numbers)), now_ms))
    elif is_late and not survey.is_proving:
        error = describe_stall(state, job, [*survey.unproven, *survey.leaving])
        return [propose(state, _finish(job, error), now_ms)]
    rollouts.without_room.discard(name)
    candidates, limit = _choose_candidates(state.registry, job, survey)
    if not candidates or limit <= 0:
        return effects
    reason = StopReason.UPDATED if job.is_updating else StopReason.RESTARTED
    replaced, stops = replace_instances(
        state, job, candidates, limit=limit, reason=reason, now_ms=now_ms
    )
    if replaced:
        return effects + stops
    if wait := find_wait(state, job, candidates, limit, now_ms):
        rollout.note_wait(job, wait)
    else:
        rollouts.without_room.add(name)
    return effects


def _find_failed_instance(job: JobRecord, instances: Mapping[int, Instance]) -> int | None:
    """Return an instance whose failure ends an update or a rollback, or None."""
    if not job.is_updating:
        return None
    failed = (
        number
        for number, instance in instances.items()
        if instance.version == job.version and instance.failures
    )
    if job.good is not None or job.progress is None:
        return next(failed, None)
    # Nothing else would replace the rejected version, so only the deadline gives up on that.
    # Meanwhile, failing instances count against `max_parallel`.
    if runs_other_version(job, instances.values()):
        return None
    for number in failed:
        # One crash says little about a version that has been good before.
        if instances[number].failures > 1 and not instances[number].is_running:
            return number
    return None


def _finish(job: JobRecord, error: str = "") -> FinishUpdate | FinishRestart:
    if job.is_updating:
        return FinishUpdate(job.info.name, job.version, error)
    return FinishRestart(job.info.name, job.restart_before, error)


def _measure_health(
    registry: RegistryState, agents: AgentTracker, rollout: Rollout, job: JobRecord, now_ms: int
) -> None:
    """Note the instances that have been healthy for long enough, also in a superseded version."""
    name = job.info.name
    versions = {job.version, *(version.number for version in job.superseded)}
    healthy_since_ms: dict[TaskId, int] = {}
    for number, instance in registry.jobs.instances.get(name, {}).items():
        if instance.version != job.version:
            rollout.proven.discard((number, job.version))
        if instance.version not in versions or needs_restart(registry, job, number, instance):
            rollout.proven.discard((number, instance.version))
        elif is_known_up(registry, agents, name, number):
            task_id = task_id_of(name, number, instance.attempt)
            healthy_since_ms[task_id] = rollout.healthy_since_ms.get(task_id, now_ms)
            if now_ms - healthy_since_ms[task_id] >= job.info.policy.update.healthy_ms:
                rollout.proven.add((number, instance.version))
    # Tasks that are not up now drop out, so their healthy time starts again.
    rollout.healthy_since_ms = healthy_since_ms


def _survey(
    registry: RegistryState, agents: AgentTracker, rollout: Rollout, job: JobRecord
) -> _Survey:
    name = job.info.name
    survey = _Survey()
    for number, instance in registry.jobs.instances.get(name, {}).items():
        if number >= job.info.count:
            continue
        is_up = is_known_up(registry, agents, name, number)
        is_well = is_up or instance.has_done_its_work
        is_proven = instance.proven_index > job.restart_before
        if is_well and not is_proven and (number, instance.version) in rollout.proven:
            survey.newly_proven.setdefault(instance.version, []).append(number)
            is_proven = True
        if _is_old(registry, job, number, instance):
            group = survey.leaving if instance.stopping else survey.old
            group.append(number)
            outgoing = outgoing_task(registry, name, number)
            if is_up and outgoing is not None and outgoing.kill is None:
                survey.is_proving = True  # An earlier surge has to finish first.
            continue
        if is_up and not is_proven:
            survey.is_proving = True
        # An instance counts against `max_parallel` until it is proven and its surge is over, so
        # that a version which fails late does not replace all instances first.
        is_replaced = instance.version == job.version and instance.outgoing is None
        if not (is_well and is_proven and is_replaced):
            survey.unproven.append(number)
    return survey


def _is_old(registry: RegistryState, job: JobRecord, number: int, instance: Instance) -> bool:
    """Return whether the rollout still has to replace an instance."""
    if not instance.is_running or instance.stopping:
        return next_version(registry.jobs, job.info.name, number) != job.version
    return instance.version != job.version or needs_restart(registry, job, number, instance)


class _Candidates(NamedTuple):
    """The instances that may be replaced, of which at most `limit` are chosen."""

    numbers: list[int]
    limit: int


def _choose_candidates(registry: RegistryState, job: JobRecord, survey: _Survey) -> _Candidates:
    """Return the instances to replace next, and how many of them at most."""
    name = job.info.name
    max_parallel = job.info.policy.update.max_parallel
    old = sorted(survey.old)
    if job.is_updating and job.good is None:
        # Nothing is gained by keeping a failed version that does not even serve.
        instances = registry.jobs.instances.get(name, {})
        rejected = (number for number in old if instances[number].version != job.version)
        if broken := [number for number in rejected if not is_instance_up(registry, name, number)]:
            return _Candidates(broken, max_parallel)
    # The instances that an earlier update has left unproven come first, or they would add up.
    left_over = list_on_trial(registry.jobs, job).intersection((*old, *survey.leaving))
    if left_over:
        old = [number for number in old if number in left_over]
    return _Candidates(old, max_parallel - len(survey.unproven))

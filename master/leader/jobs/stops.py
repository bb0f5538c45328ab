"""Stops the instances of cancelled and restarted jobs, and those that other subjects name."""

from collections.abc import Iterable
from typing import Final

from trimast.master.leader.context import LeaderContext
from trimast.master.leader.effects import LeaderEffect, propose
from trimast.master.leader.events import CommandDecided
from trimast.master.leader.grace_periods import kill_tasks
from trimast.master.leader.periodic import PeriodicTask
from trimast.master.leader.scheduler.memory.rollouts import Rollouts
from trimast.master.leader.scheduler.memory.stops import StopBacklog
from trimast.master.leader.scheduler.queue_updates import (
    requeue_soon,
    restart_instances,
    stop_later,
    update_jobs,
)
from trimast.master.leader.scheduler.ranges import recall_ranges
from trimast.master.leader.scheduler.state import JobScheduler
from trimast.master.leader.services.replacements import keep_room_for_replacements
from trimast.master.registry.command import Command
from trimast.master.registry.job_commands.dependencies import dependents_of
from trimast.master.registry.job_commands.reports import StopInstances
from trimast.master.registry.job_commands.retries import RetryWithVersion
from trimast.master.registry.job_commands.submission import (
    ControlJob,
    JobAction,
    uses_rolling_restart,
)
from trimast.master.registry.jobs.records import JobRecord, StopReason
from trimast.master.registry.jobs.state import JobsState
from trimast.master.registry.jobs.version_targets import needs_restart
from trimast.master.registry.services.surges import SurgeInstances, SurgeStep
from trimast.master.registry.state import RegistryState
from trimast.model.ids import JobName
from trimast.model.jobs.info import InstanceId
from trimast.model.refusal import Refused

STOPPED_MAX: Final = 500
"""The most instances to stop in one event loop iteration."""


def on_job_action_decided(
    state: JobScheduler, command: ControlJob, event: CommandDecided, now_ms: int
) -> list[LeaderEffect]:
    if isinstance(event.outcome, Refused):
        if command.is_for_dependency:  # The log may have been overloaded.
            state.waiting.back_off(command.job)
        return []
    if command.action is JobAction.RETRY:
        backlog = state.backlog
        dependents = dependents_of(state.registry.jobs, command.job)
        backlog.defer(dependents)
        # These are neither queued nor watching, so the end of the retry would not release them.
        rescued = [*event.outcome.revived, *filter(backlog.doomed.__contains__, dependents)]
        requeue_soon(state, backlog, rescued, now_ms)
    if command.action is JobAction.RESTART:
        restart_instances(state, command.job, now_ms)
    if command.action is JobAction.CANCEL:
        stop_later(state, command.job, now_ms)
    has_new_version = isinstance(command, RetryWithVersion)
    if has_new_version:  # It may fit and succeed where the previous version did not.
        state.waiting.blocked_by_services.pop(command.job, None)
        state.failing.forget(command.job)
        state.paces.pop(command.job, None)
    update_jobs(state, (command.job,), now_ms)
    if command.action is JobAction.HOLD or has_new_version:
        return recall_ranges(state, command.job)
    return []


def stop_if_cancelled(state: JobScheduler, names: Iterable[JobName], now_ms: int) -> None:
    """Stop the jobs that are cancelled.

    Call this after status reports, since failures can cancel a job.
    """
    for name in names:
        job = state.registry.jobs.records.get(name)
        is_to_stop = job is not None and bool(job.cancelled) and job.ended_at_ms is None
        if is_to_stop and name not in state.stops.covered:
            stop_later(state, name, now_ms)


def stop_instances(state: JobScheduler, now_ms: int) -> list[LeaderEffect]:
    command = _take_stops(state.registry, state.stops)
    state.reschedule(PeriodicTask.STOP_INSTANCES, now_ms, is_more=bool(state.stops.numbers))
    if command is None:
        return []
    return [propose(state, command, now_ms)]


def _take_stops(registry: RegistryState, stops: StopBacklog) -> StopInstances | None:
    """Take a batch of the first job from the backlog, and return the command that stops it."""
    name = next(iter(stops.numbers), None)
    if name is None:
        return None
    left = stops.numbers[name]
    numbers: list[int] = []
    job = registry.jobs.records.get(name)
    while left and len(numbers) < STOPPED_MAX:
        number = left.popleft()
        # The job or the instance may have changed since the number was listed.
        if job is not None and _should_stop(registry, job, number):
            numbers.append(number)
    if not left:
        del stops.numbers[name]
    if not numbers:
        return None
    reason = StopReason.RESTARTED
    if job is not None and job.cancelled:
        reason = StopReason.CANCELLED
    return StopInstances(name, tuple(numbers), reason)


def on_instances_stopped(
    state: JobScheduler, command: StopInstances | SurgeInstances, event: CommandDecided, now_ms: int
) -> list[LeaderEffect]:
    if isinstance(event.outcome, Refused):
        return []
    update_jobs(state, (command.job,), now_ms)
    stop_if_cancelled(state, (command.job,), now_ms)
    keep_room_for_replacements(state, command.job, now_ms)
    for task in event.outcome.tasks:
        state.lost.check_at_ms.pop(task.agent_id, None)  # A move shortens the wait.
    effects = kill_tasks(state, event.outcome.tasks)
    if isinstance(command, StopInstances) and command.reason is StopReason.WITHDRAWN:
        effects += recall_ranges(state, command.job)
    return effects


def stop_attempts(
    state: LeaderContext,
    jobs: JobsState,
    attempts: Iterable[InstanceId],
    reason: StopReason,
    now_ms: int,
) -> list[LeaderEffect]:
    """Stop running attempts. For an outgoing one, its replacement is not affected."""
    numbers: dict[tuple[JobName, bool], list[int]] = {}
    for attempt in attempts:
        is_outgoing = jobs.is_outgoing(attempt)
        numbers.setdefault((attempt.job, is_outgoing), []).append(attempt.number)
    commands: list[Command] = []
    for (name, is_outgoing), stopped in numbers.items():
        if is_outgoing:
            commands.append(SurgeInstances(name, tuple(stopped), SurgeStep.RETIRE))
        else:
            commands.append(StopInstances(name, tuple(stopped), reason))
    return [propose(state, command, now_ms) for command in commands]


def _should_stop(registry: RegistryState, job: JobRecord, number: int) -> bool:
    instance = registry.jobs.instance(job.info.name, number)
    # An instance that is stopping may still have an outgoing attempt that must stop too.
    if instance is None or (instance.stopping is not None and instance.outgoing is None):
        return False
    if job.cancelled or number >= job.info.count:
        return True
    return not uses_rolling_restart(job) and needs_restart(registry, job, number, instance)


def number_to_restart(registry: RegistryState, rollouts: Rollouts, job: JobRecord) -> int:
    """Return how many instances of a service still have to be restarted."""
    if not rollouts.is_restarting(job.info.name):
        return 0
    instances = registry.jobs.instances.get(job.info.name, {})
    return sum(
        1
        for number, instance in instances.items()
        if needs_restart(registry, job, number, instance)
    )

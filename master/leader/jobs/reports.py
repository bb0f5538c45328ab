"""Handles status reports about tasks of jobs. One command commits many of them."""

from collections.abc import Iterable, Mapping
from typing import Final

from msgspec.structs import replace

from trimast.master.leader.effects import LeaderEffect, SendOrder, propose
from trimast.master.leader.events import CommandDecided
from trimast.master.leader.grace_periods import kill_tasks
from trimast.master.leader.jobs.stops import stop_if_cancelled
from trimast.master.leader.jobs.time_limits import send_time_limits
from trimast.master.leader.liveness.tracker import AgentTracker
from trimast.master.leader.scheduler.failed_starts import (
    judge_failed_start,
    list_unused_volumes,
    record_start,
)
from trimast.master.leader.scheduler.memory.environments import key_of
from trimast.master.leader.scheduler.memory.pace import Pace
from trimast.master.leader.scheduler.memory.rollouts import Rollouts
from trimast.master.leader.scheduler.probes import judge_failure
from trimast.master.leader.scheduler.queue_updates import on_services_changed, update_jobs
from trimast.master.leader.scheduler.ranges import can_have_ranges
from trimast.master.leader.scheduler.state import JobScheduler
from trimast.master.leader.services.replacements import keep_room_for_replacements
from trimast.master.registry.job_commands.reports import UpdateInstanceStatuses
from trimast.master.registry.jobs.attempts import TEXTS_MAX
from trimast.master.registry.jobs.end_reasons import MESSAGE_CHARS_MAX
from trimast.master.registry.jobs.state import JobsState
from trimast.master.registry.outcome import Applied
from trimast.master.registry.state import RegistryState
from trimast.model.agent_link import KillTask, LinkId, ReportsTaken
from trimast.model.ids import AgentId, JobName, TaskId, TaskKey
from trimast.model.jobs.error_lines import mask_varying_parts
from trimast.model.jobs.info import JOBS, InstanceId
from trimast.model.refusal import Refused
from trimast.model.releases import FeatureGate
from trimast.model.status_update import StatusUpdate
from trimast.model.task_lifecycle import TaskState

EXACT_TEXTS_MAX: Final = TEXTS_MAX // 2
"""The rest of a job's room for messages is for masked ones, and for reports in flight."""


def on_instances_reported(
    state: JobScheduler, link_id: LinkId, updates: list[StatusUpdate], now_ms: int
) -> list[LeaderEffect]:
    """Propose the newest state of each task. Reports about unknown tasks are only confirmed."""
    # A range weighs as much as many reports, so it has a command of its own.
    ranges = [update for update in updates if update.range_result and update.range_result.runs]
    others = [
        update for update in updates if not (update.range_result and update.range_result.runs)
    ]
    effects = _propose_reports(state, link_id, others, now_ms)
    for update in ranges:
        effects += _kill_unknown_heir(state.registry, link_id, update)
        effects += _propose_reports(state, link_id, [update], now_ms)
    return effects


def _kill_unknown_heir(
    registry: RegistryState, link_id: LinkId, update: StatusUpdate
) -> list[LeaderEffect]:
    """Kill the heir of an unknown range. The inventory of its agent may not have listed it."""
    assert update.range_result is not None
    task = registry.tasks.get(TaskKey(JOBS, update.task_id))
    if update.range_result.heir is None or (task is not None and task.fence == update.fence):
        return []
    job, _, attempt = update.task_id.rpartition(".")
    heir = TaskId(f"{job.rpartition('.')[0]}.{update.range_result.heir}.{attempt}")
    if TaskKey(JOBS, heir) in registry.tasks or registry.restore.is_held:
        return []
    return [SendOrder(link_id, KillTask(JOBS, heir, grace_ms=None))]


def _propose_reports(
    state: JobScheduler, link_id: LinkId, updates: list[StatusUpdate], now_ms: int
) -> list[LeaderEffect]:
    newest, committed, outdated = _sort_reports(state, updates, now_ms)
    effects: list[LeaderEffect] = []
    if outdated:
        effects.append(SendOrder(link_id, ReportsTaken(outdated)))
    if newest:
        correlation_id = state.reports.begin(committed)
        command = UpdateInstanceStatuses(newest, _expects_copies(state.registry))
        effects.append(propose(state, command, now_ms, correlation_id))
    deletions = (
        deletion for update in newest for deletion in list_unused_volumes(state.registry, update)
    )
    return effects + [propose(state, deletion, now_ms) for deletion in deletions]


def _expects_copies(registry: RegistryState) -> bool:
    """Return whether there is another agent, which could copy results from the reporting one."""
    return len(registry.agents) > 1 and registry.follows(FeatureGate.KEEP_RESULTS)


def _sort_reports(
    state: JobScheduler, updates: list[StatusUpdate], now_ms: int
) -> tuple[tuple[StatusUpdate, ...], tuple[bytes, ...], tuple[bytes, ...]]:
    """Return the updates to propose, the ids to confirm after that, and those to confirm now."""
    newest: dict[tuple[TaskId, int], StatusUpdate] = {}
    committed: list[bytes] = []
    outdated: list[bytes] = []
    for update in updates:
        task = state.registry.tasks.get(TaskKey(JOBS, update.task_id))
        if task is not None and task.fence == update.fence:
            update = judge_failed_start(state, task, update, now_ms)
            if len(update.message) > MESSAGE_CHARS_MAX:
                update = replace(update, message=update.message[:MESSAGE_CHARS_MAX])
            if update.state is TaskState.FAILED:
                update = _fit_texts(state.registry.jobs, update)
            update = _fit_texts_of_members(state.registry.jobs, update)
            newest[update.task_id, update.fence] = update
            committed.append(update.uuid)
        else:
            outdated.append(update.uuid)
    # Exits go first, because a prefetched task inherits the resources of its predecessor.
    exits_first = sorted(newest.values(), key=lambda update: not update.state.is_terminal)
    return tuple(exits_first), tuple(committed), tuple(outdated)


def _fit_texts(jobs: JobsState, update: StatusUpdate) -> StatusUpdate:
    """Mask the messages of a failure if its job has many, so that its cause can still be kept."""
    texts = jobs.attempts.texts.get(InstanceId.parse(update.task_id).job, {})
    if len(texts) < EXACT_TEXTS_MAX:
        return update
    if update.message not in texts:
        update = replace(update, message=mask_varying_parts(update.message))
    if update.summary is None or update.summary.last_error_line in texts:
        return update
    line = mask_varying_parts(update.summary.last_error_line)
    return replace(update, summary=replace(update.summary, last_error_line=line))


def _fit_texts_of_members(jobs: JobsState, update: StatusUpdate) -> StatusUpdate:
    """Do what `_fit_texts` does for the members of a range that have failed."""
    result = update.range_result
    if result is None or not any(run.message for run in result.runs):
        return update
    texts = jobs.attempts.texts.get(InstanceId.parse(update.task_id).job, {})
    messages = {run.message: run.message[:MESSAGE_CHARS_MAX] for run in result.runs}
    if len(texts) + len(messages) > EXACT_TEXTS_MAX:
        messages = {exact: mask_varying_parts(text) for exact, text in messages.items()}
    runs = tuple(replace(run, message=messages[run.message]) for run in result.runs)
    return replace(update, range_result=replace(result, runs=runs))


def on_instance_reports_decided(
    state: JobScheduler, command: UpdateInstanceStatuses, event: CommandDecided, now_ms: int
) -> list[LeaderEffect]:
    reports = state.reports.end(event.correlation_id)
    if isinstance(event.outcome, Refused):
        return []  # The log was overloaded. The agent repeats its reports.
    for agent_id, holder, freed in event.outcome.freed_on:
        state.ledger.release(agent_id, holder, freed)
    freed_agents = [agent_id for agent_id, _, _ in event.outcome.freed_on]
    state.offer_soon(set(freed_agents), now_ms)
    updates = (*command.updates, *event.outcome.reports)
    ids = {task_id: InstanceId.parse(task_id) for task_id in {update.task_id for update in updates}}
    names = sorted({instance_id.job for instance_id in ids.values()})
    for update in event.outcome.reports:
        _record_result(state, state.rollouts, ids[update.task_id], update, now_ms)
        _record_environment(state, ids[update.task_id], update)
        if update.state is TaskState.RUNNING:
            _record_report_time(state.registry.jobs, state.rollouts, ids[update.task_id], now_ms)
    _record_paces(state, ids, event.outcome)
    with state.queue.batch_moves():
        update_jobs(state, names, now_ms)
    stop_if_cancelled(state, names, now_ms)
    if event.outcome.freed_on:
        _on_services_exited(state, names, freed_agents, now_ms)
    effects = kill_tasks(state, event.outcome.tasks)
    effects += send_time_limits(state, event.outcome.began)  # A change may have missed an heir.
    return effects + _confirm(state.agents, command.updates, reports)


def _on_services_exited(
    state: JobScheduler, names: Iterable[JobName], agent_ids: list[AgentId], now_ms: int
) -> None:
    for job in filter(None, map(state.registry.jobs.records.get, names)):
        if job.info.policy.is_service:
            state.backlog.reexamine(agent_ids)
            on_services_changed(state, now_ms)
            if state.is_down_in_update(job.info.name):
                keep_room_for_replacements(state, job.info.name, now_ms)


def _record_paces(state: JobScheduler, ids: Mapping[TaskId, InstanceId], outcome: Applied) -> None:
    for task, result in outcome.ranges:
        assert task.open_range is not None
        if pace := state.paces.get(task.instance_id.job):
            pace.record_range(1 + len(task.open_range.followers), result)
    firsts = {task.info.task_id for task, result in outcome.ranges if result.runs}
    for update in outcome.reports:
        if update.state is not TaskState.FINISHED or update.task_id in firsts:
            continue
        job = state.registry.jobs.records.get(ids[update.task_id].job)
        if job is not None and update.summary is not None and can_have_ranges(state, job):
            pace = state.paces.setdefault(job.info.name, Pace())
            pace.record_success(update.agent_id, update.summary.run_ms, update.summary.cpu_ms)


def _record_report_time(
    jobs: JobsState, rollouts: Rollouts, instance_id: InstanceId, now_ms: int
) -> None:
    job = jobs.records.get(instance_id.job)
    if job is not None and job.info.policy.is_service and job.ended_at_ms is None:
        rollouts.reported_ms.setdefault(instance_id.job, {})[instance_id.number] = now_ms


def _record_environment(state: JobScheduler, instance_id: InstanceId, update: StatusUpdate) -> None:
    """Note that an agent has the environment of an instance whose process has started."""
    job = state.registry.jobs.records.get(instance_id.job)
    if job is None or (key := key_of(job)) is None:
        return
    instance = state.registry.jobs.instance(instance_id.job, instance_id.number)
    is_current = instance is None or instance.version == job.version
    if is_current and update.state in (TaskState.RUNNING, TaskState.FINISHED):
        state.environments.record_start(key, update.agent_id)


def _record_result(
    state: JobScheduler,
    rollouts: Rollouts,
    instance_id: InstanceId,
    update: StatusUpdate,
    now_ms: int,
) -> None:
    """Note agents on which all instances of a job fail."""
    name = instance_id.job
    # A short task may have exited before its agent has reported that it runs.
    if update.state in (TaskState.RUNNING, TaskState.FINISHED) or update.exit_code is not None:
        record_start(state, instance_id, update.agent_id)
    if update.state is TaskState.FINISHED:
        state.failing.record_success(name, update.agent_id, instance_id.number)
        _record_work_done(state.registry.jobs, rollouts, instance_id, update)
    job = state.registry.jobs.records.get(name)
    if update.state is not TaskState.FAILED or job is None:
        return
    rollout = rollouts.by_job.get(name)
    instance = state.registry.jobs.instance(name, instance_id.number)
    if instance is None:  # It has failed for good. After `job retry`, the count begins again.
        state.failing.failed_starts.get(name, {}).pop(instance_id.number, None)
    is_current = instance is None or instance.version == job.version
    if rollout is not None and update.message and is_current:
        rollout.last_error = update.message
    judge_failure(state, job.info, instance_id.number, update.agent_id, now_ms)


def _record_work_done(
    jobs: JobsState, rollouts: Rollouts, instance_id: InstanceId, update: StatusUpdate
) -> None:
    """Count a new instance that exits successfully as proven, provided that it was healthy."""
    name = instance_id.job
    number = instance_id.number
    instance = jobs.instance(name, number)
    rollout = rollouts.by_job.get(name)
    if instance is None or rollout is None:
        return
    job = jobs.records[name]
    if update.fence < job.restart_before:
        return  # It was stopped for a restart.
    was_healthy = update.healthy or update.task_id in rollout.healthy_since_ms
    if was_healthy or job.info.run.template.health_check is None:
        rollout.proven.add((number, instance.version))


def _confirm(
    agents: AgentTracker, updates: Iterable[StatusUpdate], reports: tuple[bytes, ...]
) -> list[LeaderEffect]:
    """Acknowledge the reports of a command, which all come from one agent."""
    agent_id: AgentId = next(iter(updates)).agent_id
    link = agents.link_of.get(agent_id)
    if link is None or not reports:
        return []
    return [SendOrder(link.link_id, ReportsTaken(reports))]

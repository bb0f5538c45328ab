"""Performs rolling updates and rolling restarts of services.

The next instances are replaced once the new ones have been healthy for some time. If a new instance
fails, the service is rolled back. If no new instance fits, nothing is stopped.
"""

from dataclasses import replace

from master.leader.effects import LeaderEffect, propose
from master.leader.events import CommandDecided
from master.leader.jobs.placement import Placer
from master.leader.jobs.starts import ready_rooms_for, update_jobs
from master.leader.jobs.stops import needs_restart, stop_later
from master.leader.periodic import PeriodicTask
from master.leader.state import LeaderState
from master.registry.jobs.records import Instance, JobRecord, StopReason
from master.registry.jobs.reports import StopInstances
from master.registry.jobs.submission import FinishUpdate, SubmitJob
from trimast.model.ids import AgentId, JobName, TaskId, TaskKey
from trimast.model.jobs.info import JOBS, task_id_of
from trimast.model.ports import PortPicker
from trimast.model.refusal import Refused
from trimast.model.task_lifecycle import TaskState


def on_job_submitted(
    state: LeaderState, command: SubmitJob, event: CommandDecided, now_ms: int
) -> None:
    if isinstance(event.outcome, Refused):
        return
    name = command.info.name
    update_jobs(state, (name,), now_ms)
    job = state.registry.jobs.records.get(name)
    if job is not None and job.is_updating:
        state.jobs.failing.forget(name)  # Agents that failed the previous version may run this one.
    if job is not None and job.has_surplus:
        stop_later(state, name, now_ms)


def advance_rolling_updates(state: LeaderState, now_ms: int) -> list[LeaderEffect]:
    """Advance one rolling update per event loop iteration."""
    jobs = state.jobs
    if not jobs.unchecked:
        jobs.unchecked = list(jobs.updating)
    name = jobs.unchecked.pop() if jobs.unchecked else None
    state.reschedule(PeriodicTask.ADVANCE_ROLLING_UPDATES, now_ms, is_more=bool(jobs.unchecked))
    job = state.registry.jobs.records.get(name) if name in jobs.updating else None
    if job is None or job.held or job.cancelled or not state.settings.place_jobs:
        return []
    command = _next_step(state, job, now_ms)
    return [propose(state, command, now_ms)] if command is not None else []


def _next_step(
    state: LeaderState, job: JobRecord, now_ms: int
) -> StopInstances | FinishUpdate | None:
    name = job.info.name
    healthy_since_ms: dict[TaskId, int] = {}
    proven = state.jobs.proven[name]
    old: list[int] = []
    down = 0
    for number, instance in state.registry.jobs.instances.get(name, {}).items():
        if job.is_updating and instance.version == job.version and instance.failures:
            error = state.jobs.last_errors.get(name, "it has failed")
            return FinishUpdate(name, job.version, f"instance {number}: {error}")
        if number >= job.info.count:
            continue
        is_old = instance.version != job.version or needs_restart(state, job, number, instance)
        if is_old and instance.is_running and not instance.stopping:
            old.append(number)
            continue
        task_id = task_id_of(name, number, instance.attempt)
        is_up = instance.has_done_its_work
        if _is_healthy(state, task_id, instance):
            is_up = True
            since_ms = healthy_since_ms[task_id] = state.jobs.updating[name].get(task_id, now_ms)
            if now_ms - since_ms >= job.info.update.healthy_ms:
                proven.add((number, instance.version))
        down += not (is_up and (number, job.version) in proven)
    state.jobs.updating[name] = healthy_since_ms
    if not old and not down:
        if job.is_updating:
            return FinishUpdate(name, job.version)
        state.jobs.end_restart(name)
        return None
    limit = job.info.update.max_parallel - down
    if limit <= 0:
        return None
    # Replace unhealthy instances first, since that costs no availability.
    old.sort(key=lambda number: (is_instance_up(state, name, number), number))
    replaced = _replaceable(state, job, old, limit)
    reason = StopReason.UPDATED if job.is_updating else StopReason.RESTARTED
    return StopInstances(name, tuple(replaced), reason) if replaced else None


def _replaceable(state: LeaderState, job: JobRecord, old: list[int], limit: int) -> list[int]:
    """Return the old instances whose replacements fit, in free resources or in their place.

    Without this check, a version that fits nowhere would stop one instance after another.
    """
    rooms = {room.agent_id: room for room in ready_rooms_for(state, job.info)}
    for agent_id, room in rooms.items():
        room.free += state.ledger.accounts[agent_id].offered  # Frameworks will not get it again.
    free = sum(Placer(job.info, rooms.values(), PortPicker()).place(limit).values())
    found, full = old[:free], set[AgentId]()
    for number in old[free:]:
        if len(found) >= limit:
            break
        attempt = state.registry.jobs.instances[job.info.name][number].attempt
        task = state.registry.tasks[TaskKey(JOBS, task_id_of(job.info.name, number, attempt))]
        place = rooms.get(task.agent_id)
        if place is None or task.agent_id in full:
            continue
        freed = replace(place, free=place.free + task.info.resources, running=place.running - 1)
        if Placer(job.info, [freed], PortPicker()).place(1):
            rooms[task.agent_id] = freed
            found.append(number)
        else:
            full.add(task.agent_id)
    if old and not found:
        state.jobs.without_room.add(job.info.name)
    else:
        state.jobs.without_room.discard(job.info.name)
    return found


def is_instance_up(state: LeaderState, name: JobName, number: int) -> bool:
    instance = state.registry.jobs.instances[name][number]
    return _is_healthy(state, task_id_of(name, number, instance.attempt), instance)


def _is_healthy(state: LeaderState, task_id: TaskId, instance: Instance) -> bool:
    task = state.registry.tasks.get(TaskKey(JOBS, task_id))
    if task is None or not instance.is_running or instance.stopping is not None:
        return False
    if task.info.health_check is not None and not (task.latest and task.latest.healthy):
        return False
    return state.registry.state_of(task) is TaskState.RUNNING

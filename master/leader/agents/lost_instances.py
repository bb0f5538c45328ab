"""Replaces the instances of jobs whose agents have been unresponsive for too long."""

from collections.abc import Iterable, Iterator
from typing import Final

from trimast.master.leader.agents.changes import apply_agent_event
from trimast.master.leader.agents.state import AgentSessions
from trimast.master.leader.context import LeaderContext
from trimast.master.leader.effects import LeaderEffect
from trimast.master.leader.jobs.stops import stop_attempts
from trimast.master.leader.liveness.brake import Purpose
from trimast.master.leader.liveness.events import AgentForgotten
from trimast.master.leader.liveness.tracker import AgentTracker
from trimast.master.leader.periodic import PeriodicTask
from trimast.master.leader.scheduler.leases import holds_lease
from trimast.master.leader.scheduler.memory.stops import LostAgents
from trimast.master.leader.scheduler.queue_updates import requeue_soon
from trimast.master.registry.checkpoints.resumption import list_awaited_holders
from trimast.master.registry.checkpoints.rounds import has_copy_elsewhere
from trimast.master.registry.job_commands.reports import can_await_successor
from trimast.master.registry.jobs.lifecycle import HEALTHY_MS, loss_backoff_ms
from trimast.master.registry.jobs.records import JobRecord, StopReason
from trimast.master.registry.records import TaskRecord
from trimast.master.registry.state import RegistryState
from trimast.model.ids import AgentId
from trimast.model.jobs.checkpoints import DEFAULT_LOST_AFTER_MS, LOST_AFTER_COPY_MS
from trimast.model.jobs.info import JOBS, InstanceId
from trimast.model.jobs.leases import writes_without_lease

STOPPED_MAX: Final = 500
"""The most attempts to give up in one event loop iteration."""
EXAMINED_MAX: Final = 500
"""The most unresponsive agents to examine in one tick, and to check in one iteration."""
EXAMINED_TASKS_MAX: Final = 2_500
"""After this many of their tasks, the examination continues in another event loop iteration."""
MOVED_PATIENCE_MS: Final = 10_000
"""A user who moves an instance does not wait for its agent, except through a reconnection."""
_NEVER_MS: Final = 1 << 40


def replace_lost_instances(state: AgentSessions, now_ms: int) -> list[LeaderEffect]:
    """Reschedule instances whose agents have been unresponsive for too long.

    This does not wait until an agent is marked unreachable. Unlike most frameworks, a job without a
    lease tolerates two concurrent attempts for a while. An overdue attempt usually just enters the
    queue, and the start of its successor gives it up. So it goes on if its agent returns first.
    """
    registry = state.registry
    lost = state.jobs.lost
    effects: list[LeaderEffect] = []
    if not lost.has_backlog:
        lost.begin_batch(state.agents.outages, EXAMINED_MAX)
        lost.to_check.extend(state.agents.outages)
    # This comes first, because agents that are given up no longer engage the brake.
    for agent_id in _take_lost_agents(registry, state.agents, lost):
        if agent_id in registry.agents:
            _examine_tasks(state, agent_id, now_ms)
        elif not state.agents.status(agent_id).is_connected:
            effects += apply_agent_event(state, agent_id, AgentForgotten(), now_ms)
    if not lost.batch:
        abandoned = _release_overdue(state, now_ms)
        effects += stop_attempts(state, registry.jobs, abandoned, StopReason.LOST, now_ms)
    state.reschedule(PeriodicTask.REPLACE_LOST_INSTANCES, now_ms, is_more=lost.has_backlog)
    return effects


def _release_overdue(state: AgentSessions, now_ms: int) -> list[InstanceId]:
    """Queue the overdue attempts on a batch of agents, and return those to give up at once."""
    registry = state.registry
    brake = state.brake
    lost = state.jobs.lost
    listening_ms = state.listening_ms(now_ms)
    if brake.holds_replacements(listening_ms):
        lost.to_check.clear()
        return []
    instances: list[InstanceId] = []
    examined_tasks = 0
    for _ in range(min(len(lost.to_check), EXAMINED_MAX)):
        agent_id = lost.to_check.popleft()
        if agent_id not in state.agents.outages or not lost.is_check_due(agent_id, listening_ms):
            continue
        if brake.holds_stalled(agent_id, listening_ms):
            continue
        overdue = list(_overdue(state, agent_id, listening_ms))
        if overdue and not brake.may_give_up(agent_id, Purpose.REPLACE_INSTANCES, listening_ms):
            lost.to_check.clear()  # The rate limit is reached.
            break
        awaiting = [attempt for attempt in overdue if can_await_successor(registry, attempt)]
        _await_successors(state, agent_id, awaiting, now_ms)
        instances += [old for old in overdue if old not in lost.overdue_on.get(agent_id, ())]
        examined_tasks += registry.number_holding_on(agent_id)
        if len(instances) >= STOPPED_MAX or examined_tasks >= EXAMINED_TASKS_MAX:
            break
    return instances


def _await_successors(
    state: AgentSessions, agent_id: AgentId, attempts: Iterable[InstanceId], now_ms: int
) -> None:
    """Make these attempts the overdue ones of an agent."""
    overdue = {attempt: _can_move(state, attempt, now_ms) for attempt in attempts}
    if overdue.keys() - state.jobs.lost.overdue_on.get(agent_id, {}).keys():
        # The stored absence withdraws the addresses of services.
        state.outage_backlog.unrecorded[agent_id] = state.listening_ms(now_ms)
        state.schedule_by(PeriodicTask.RECORD_ABSENCES, now_ms, now_ms)
    changed = state.jobs.lost.set_overdue(agent_id, overdue)
    requeue_soon(state, state.jobs.backlog, changed, now_ms)


def _can_move(state: LeaderContext, attempt: InstanceId, now_ms: int) -> bool:
    """Return whether a successor could run now, and would not just wait for absent agents too."""
    jobs = state.registry.jobs
    job = jobs.records[attempt.job]
    absent = state.agents.outages.keys()
    if job.info.run.claims:
        return False
    for name in job.info.policy.input_from:
        if any(absent >= set(holders) for holders in jobs.attempts.unstored.get(name, ())):
            return False
    holders = list_awaited_holders(state.registry, job, attempt.number, state.clock_ms(now_ms))
    return not holders or any(holder not in absent for holder in holders)


def _take_lost_agents(
    registry: RegistryState, agents: AgentTracker, lost: LostAgents
) -> Iterator[AgentId]:
    """Yield a batch of the agents with an outage that may have wanted tasks, or were removed."""
    examined_tasks = 0
    while lost.batch and examined_tasks < EXAMINED_TASKS_MAX:
        agent_id = lost.batch.popleft()
        is_concluded = agent_id in lost.given_up and agent_id in registry.agents
        if agent_id in agents.outages and not is_concluded:
            examined_tasks += len(list(registry.tasks_of_agent(agent_id)))
            yield agent_id


def _examine_tasks(state: AgentSessions, agent_id: AgentId, now_ms: int) -> None:
    """Follow the attempts on a lost agent that have ended or were given up since the last tick."""
    registry = state.registry
    lost = state.jobs.lost
    overdue = lost.overdue_on.get(agent_id, ())
    awaiting = [attempt for attempt in overdue if can_await_successor(registry, attempt)]
    _await_successors(state, agent_id, awaiting, now_ms)
    state.brake.assess(agent_id, released=lost.overdue_on.get(agent_id, ()))
    tasks = list(registry.tasks_of_agent(agent_id))
    if any(task.framework_id == JOBS and registry.is_written_off(task) for task in tasks):
        state.outage_backlog.to_exclude[agent_id] = None
    if not any(registry.is_awaited(task) for task in tasks):
        lost.given_up.add(agent_id)


def has_waited_enough(state: AgentSessions, agent_id: AgentId) -> bool:
    """Return whether the wanted tasks of an absent agent have all exceeded their `lost_after`."""
    registry = state.registry
    if agent_id in state.jobs.lost.given_up:
        return True
    awaited = sum(registry.is_awaited(task) for task in registry.tasks_of_agent(agent_id))
    return 0 < awaited <= len(state.jobs.lost.overdue_on.get(agent_id, ()))


def _overdue(state: AgentSessions, agent_id: AgentId, listening_ms: int) -> Iterator[InstanceId]:
    """Yield the instances to replace now, and record when to check the others."""
    next_ms = listening_ms + _NEVER_MS
    for task in state.registry.tasks_of_agent(agent_id):
        due_ms = find_replacement_ms(state, task)
        if due_ms is None:
            continue
        if due_ms <= listening_ms:
            yield task.instance_id  # It is checked again, since the stop may be held or refused.
        next_ms = min(next_ms, due_ms)
    state.jobs.lost.check_at_ms[agent_id] = next_ms


def find_replacement_ms(state: LeaderContext, task: TaskRecord) -> int | None:
    """Return the listening time at which a task on an agent with an outage is replaced, if ever."""
    registry = state.registry
    if task.framework_id != JOBS or not registry.is_awaited(task):
        return None
    job = registry.jobs.records[task.instance_id.job]
    patience_ms = _find_patience_ms(registry, job, task)
    if patience_ms is None or registry.restore.protects(task):
        return None
    since_ms = state.agents.outages[task.agent_id].lost_since_ms
    if can_await_successor(registry, task.instance_id):
        lost_for_ms = state.listening_ms(state.clock.now_ms) - since_ms
        patience_ms += _find_backoff_ms(registry, task, lost_for_ms)
    if not holds_lease(state, job, task):
        return since_ms + patience_ms
    lease_end_ms = state.lease_ends.find_end_ms(task.agent_id, state.settings.lease_ms)
    return max(since_ms + patience_ms, state.listening_ms(lease_end_ms))


def _find_patience_ms(registry: RegistryState, job: JobRecord, task: TaskRecord) -> int | None:
    """Return how long the agent of an attempt may be absent, or None for any time."""
    patience_ms = job.info.policy.lost_after_ms
    instance = registry.jobs.instance(job.info.name, task.instance_id.number)
    if instance is not None and instance.stopping is StopReason.MOVED:
        if patience_ms is not None:
            return min(patience_ms, MOVED_PATIENCE_MS)
        if writes_without_lease(job.info, has_shared_mounts=task.has_shared_mounts):
            return None
        return MOVED_PATIENCE_MS
    if patience_ms == DEFAULT_LOST_AFTER_MS and has_copy_elsewhere(registry, task):
        return LOST_AFTER_COPY_MS
    return patience_ms


def _find_backoff_ms(registry: RegistryState, task: TaskRecord, lost_for_ms: int) -> int:
    """Return the delay of a successor if its instance keeps losing agents, and may be the cause."""
    name = task.instance_id.job
    number = task.instance_id.number
    losses = registry.jobs.instances[name][number].losses
    if registry.clock_ms - lost_for_ms - task.launched_clock_ms >= HEALTHY_MS:
        losses = 0
    return loss_backoff_ms(f"{name}.{number}", losses + 1)

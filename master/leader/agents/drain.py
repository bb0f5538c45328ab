"""Moves work away from agents that an operator drains."""

from collections.abc import Iterable
from typing import Final

from trimast.master.leader.agents.changes import update_allocator
from trimast.master.leader.agents.state import AgentSessions
from trimast.master.leader.closing_times import is_in_force, machine_ids_of
from trimast.master.leader.context import LeaderContext
from trimast.master.leader.effects import LeaderEffect, SendOrder, propose
from trimast.master.leader.grace_periods import find_grace_ms, order_kill
from trimast.master.leader.jobs.stops import stop_attempts
from trimast.master.leader.liveness.links import AgentLink
from trimast.master.leader.periodic import PeriodicTask
from trimast.master.leader.services.health import is_known_up
from trimast.master.leader.services.replacements import replace_instances
from trimast.master.registry.cluster.agents import DrainAgent
from trimast.master.registry.cluster.pools import has_own_tasks
from trimast.master.registry.frameworks.tasks import RequestKill
from trimast.master.registry.jobs.records import JobRecord, StopReason
from trimast.master.registry.jobs.version_targets import next_version
from trimast.master.registry.records import AgentRecord, Drain, MachineId, TaskRecord
from trimast.model.ids import AgentId, JobName
from trimast.model.jobs.info import JOBS, InstanceId

MOVED_MAX: Final = 20
"""The most services to move in one check."""
STOPPED_MAX: Final = 200
BEGUN_MAX: Final = 100
"""The most planned drains to begin in one check."""


def follow_drain(state: AgentSessions, agent_id: AgentId, now_ms: int) -> list[LeaderEffect]:
    """Stop or resume the use of an agent whose phase has changed."""
    agent = state.registry.agents.get(agent_id)
    link = state.agents.active_link(agent_id)
    kills: list[LeaderEffect] = []
    if agent is not None and link is not None and link.drain != agent.drain:
        kills = resend_kills(state, link, state.registry.tasks_of_agent(agent_id))
    rescissions = update_allocator(state, agent_id, now_ms)
    if agent is not None and agent.rules.accepts_tasks:
        return rescissions
    state.schedule_by(PeriodicTask.DRAIN_AGENTS, now_ms, now_ms)
    return [*rescissions, *kills]


def resend_kills(
    state: LeaderContext, link: AgentLink, tasks: Iterable[TaskRecord]
) -> list[LeaderEffect]:
    """Adopt the limit that an agent's drain puts on grace periods, and repeat its pending kills."""
    link.drain = state.registry.agents[link.agent_id].drain
    return [
        SendOrder(link.link_id, order_kill(state, task))
        for task in tasks
        if task.is_kill_due and not task.state.is_terminal
    ]


def find_down_machines(state: LeaderContext, agent: AgentRecord) -> list[MachineId]:
    """Return the ids under which the agent's machine is down for maintenance."""
    records = map(state.registry.machines.get, machine_ids_of(state, agent))
    return [record.machine for record in records if record is not None and record.is_down]


def validate_activation(state: LeaderContext, agent: AgentRecord) -> str | None:
    """Return an error if an operator may not end the agent's drain, or None."""
    if down := find_down_machines(state, agent):
        return (
            f"the machine of {agent.agent_id} is down for maintenance; to end that, post "
            f"[{down[0]}] to /machine/up"
        )
    return None


def drain_agents(state: AgentSessions, now_ms: int) -> list[LeaderEffect]:
    """Begin planned drains, move services that fit elsewhere, and stop tasks by the deadline."""
    state.reschedule(PeriodicTask.DRAIN_AGENTS, now_ms, is_more=False)
    follow_maintenance_schedule(state)
    effects: list[LeaderEffect] = []
    due: list[DrainAgent] = []
    agents = state.registry.agents.values()
    for agent in [agent for agent in agents if agent.drain or agent.planned_drain]:
        plan = agent.planned_drain
        if agent.drain is not None:
            effects += _drain(state, agent, now_ms)
        elif plan is not None and state.clock_ms(now_ms) >= plan.at_ms:
            due.append(DrainAgent(agent.agent_id, plan.drain))
    return effects + [propose(state, command, now_ms) for command in due[:BEGUN_MAX]]


def _drain(state: AgentSessions, agent: AgentRecord, now_ms: int) -> list[LeaderEffect]:
    assert agent.drain is not None
    moving: dict[JobName, list[int]] = {}
    effects: list[LeaderEffect] = []
    overdue: list[InstanceId] = []
    limit = STOPPED_MAX
    jobs = state.registry.jobs
    for task in state.registry.tasks_of_agent(agent.agent_id):
        if task.state.is_terminal or task.kill is not None or limit == 0:
            continue
        if state.registry.restore.protects(task):
            continue
        is_overdue = _is_due(state, agent.drain, task, now_ms)
        if task.framework_id == JOBS:
            instance_id = task.instance_id
            policy = jobs.records[instance_id.job].info.policy
            if policy.is_on_every_agent and not is_overdue:
                if has_own_tasks(state.registry, agent.agent_id):
                    continue  # Such a service, like a log collector, is the last to leave.
                is_overdue = True
            if is_overdue:
                overdue.append(instance_id)
                limit -= 1
            elif policy.is_service and not jobs.is_outgoing(instance_id):
                moving.setdefault(instance_id.job, []).append(instance_id.number)
        elif is_overdue:
            order = RequestKill(task.framework_id, task.info.task_id, None)
            effects.append(propose(state, order, now_ms))
            limit -= 1
    moved = 0
    for name, numbers in moving.items():
        if moved < MOVED_MAX:
            stops = _move(state, jobs.records[name], numbers, now_ms)
            if stops:
                moved += 1
            effects += stops
    return effects + stop_attempts(state, state.registry.jobs, overdue, StopReason.DRAINED, now_ms)


def _is_due(state: LeaderContext, drain: Drain, task: TaskRecord, now_ms: int) -> bool:
    """Return whether a drain must send a task its stop signal now."""
    if drain.deadline_ms is None:
        return False
    lead_ms = find_grace_ms(state, task) if drain.ends_by_deadline else 0
    return state.clock_ms(now_ms) >= drain.deadline_ms - lead_ms


def _move(
    state: AgentSessions, job: JobRecord, numbers: list[int], now_ms: int
) -> list[LeaderEffect]:
    """Move instances of a service. As in a rolling update, only a few are down at a time."""
    name = job.info.name
    instances = state.registry.jobs.instances[job.info.name]
    moved = state.jobs.rollouts.moved.setdefault(name, {})
    for number, old_attempt in list(moved.items()):
        instance = instances.get(number)
        if instance is None or (
            instance.attempt != old_attempt
            and is_known_up(state.registry, state.agents, name, number)
        ):
            del moved[number]
    # An instance that is both here and in `moved` has not been stopped yet, or has come back.
    down = moved.keys() | _down_for_update(state, job)
    down.update(state.registry.jobs.surging.get(name, ()))
    limit = job.info.policy.update.max_parallel - len(down - set(numbers))
    if limit <= 0 or job.held or job.cancelled:
        return []
    numbers = sorted((n for n in numbers if n < job.info.count), key=lambda n: n not in moved)
    by_version: dict[int, list[int]] = {}
    for number in numbers:
        by_version.setdefault(next_version(state.registry.jobs, name, number), []).append(number)
    for version, candidates in by_version.items():
        chosen, effects = replace_instances(
            state.jobs,
            job.at_version(version),
            candidates,
            limit=limit,
            reason=StopReason.DRAINED,
            now_ms=now_ms,
        )
        if chosen:
            moved.update({number: instances[number].attempt for number in chosen})
            return effects
    return []


def _down_for_update(state: AgentSessions, job: JobRecord) -> set[int]:
    """Return the instances that a rolling update or restart is waiting for."""
    name = job.info.name
    proven = state.jobs.rollouts.proven_of(name)
    if proven is None:
        return set()
    return {
        number
        for number, instance in state.registry.jobs.instances[name].items()
        if not is_known_up(state.registry, state.agents, name, number)
        or (
            job.is_updating
            and instance.version == job.version
            and (number, job.version) not in proven
            and not instance.proven_index
        )
    }


def follow_maintenance_schedule(state: AgentSessions) -> None:
    """Have the scheduler index those agents again whose window is new, changed or over.

    This walks over all agents in one event loop iteration, but only after such a change.
    """
    windows = {record for record in state.registry.machines.values() if is_in_force(state, record)}
    changed = {record.machine for record in windows ^ state.maintenance_windows}
    state.maintenance_windows = windows
    if not changed:
        return
    for agent in state.registry.agents.values():
        if not changed.isdisjoint(machine_ids_of(state, agent)):
            state.allocator.changed[agent.agent_id] = None

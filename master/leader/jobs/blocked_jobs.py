"""Unblocks waiting jobs: resolves dependencies, reserves agents and preempts instances."""

from collections.abc import Iterator
from typing import Final

from master.leader.effects import LeaderEffect, propose
from master.leader.jobs.feasibility import (
    Room,
    UnschedulableReason,
    count_fitting,
    unschedulable_reason,
)
from master.leader.jobs.placement import AgentReservation, choose_agents_to_reserve
from master.leader.jobs.queue import NeverStarts, pending_dependencies
from master.leader.jobs.starts import jobs_of, request_agents, rooms_for, update_jobs
from master.leader.periodic import PeriodicTask
from master.leader.state import LeaderState
from master.registry.jobs.records import JobRecord, StopReason
from master.registry.jobs.reports import StopInstances
from master.registry.jobs.submission import ControlJob, JobAction
from master.registry.records import AgentState, TaskRecord
from trimast.model.ids import AgentId, JobName
from trimast.model.jobs.info import JOBS
from trimast.model.resources import NOTHING, Resources

RESERVE_AFTER_MS: Final = 300_000
"""An instance that currently fits nowhere is skipped.

After this time, the agent that is closest to having room is reserved for it, so that large
instances do not starve.
"""
PREEMPTED_AFTER_MS: Final = 60_000
OWED_AFTER_MS: Final = 5_000
"""The delay before preemption for a role that is below its guarantee."""
PREEMPTED_FOR_MAX: Final = 20
"""The most instances to make room for in one preemption."""
PRIORITY_DISTANCE: Final = 10
"""A job preempts only jobs whose priority is lower by at least this much."""


def unblock_waiting_jobs(state: LeaderState, now_ms: int) -> list[LeaderEffect]:
    state.reschedule(PeriodicTask.UNBLOCK_WAITING_JOBS, now_ms, is_more=False)
    effects = _check_dependencies(state, now_ms)
    _reserve_agents(state, now_ms)
    if state.settings.preempt:
        effects += _preempt(state, now_ms)
    return effects


def _check_dependencies(state: LeaderState, now_ms: int) -> list[LeaderEffect]:
    effects: list[LeaderEffect] = []
    ready: list[JobName] = []
    for name in state.jobs.dependent:
        job = state.registry.jobs.records.get(name)
        if job is None:
            continue  # Its removal was applied, but not announced yet.
        try:
            if not any(pending_dependencies(state.registry.jobs, job)):
                ready.append(name)
        except NeverStarts as reason:
            effects.append(propose(state, ControlJob(name, JobAction.CANCEL, str(reason)), now_ms))
    if ready:
        update_jobs(state, ready, now_ms)
    return effects


def _reserve_agents(state: LeaderState, now_ms: int) -> None:
    """Reserve agents for the job that has waited longest."""
    reservation = state.jobs.reservation
    if reservation is not None and _is_useful(state, reservation):
        return
    _set_reservation(state, None)
    if reservation is not None:
        request_agents(state, now_ms)
    wall_ms = state.wall_ms(now_ms)
    name = _longest_waiting(state, wall_ms - RESERVE_AFTER_MS)
    job = state.registry.jobs.records.get(name) if name is not None else None
    if name is None or job is None:
        return
    agent_ids = choose_agents_to_reserve(
        job.info, rooms_for(state, job.info), _used_by_services(state)
    )
    if agent_ids:
        _set_reservation(state, AgentReservation(name, agent_ids))
    else:
        state.jobs.waiting_since_ms[name] = wall_ms  # Let the next job try.


def _set_reservation(state: LeaderState, reservation: AgentReservation | None) -> None:
    state.jobs.reservation = reservation
    job = None if reservation is None else state.registry.jobs.records.get(reservation.job)
    if reservation is None or job is None:
        state.allocator.reserved_for = {}
    else:
        state.allocator.reserved_for = dict.fromkeys(reservation.agent_ids, jobs_of(job.info.role))


def _is_useful(state: LeaderState, reservation: AgentReservation) -> bool:
    """Return whether the job is still waiting and all reserved agents are available."""
    agents = [state.registry.agents.get(agent_id) for agent_id in reservation.agent_ids]
    return reservation.job in state.jobs.waiting_since_ms and all(
        agent is not None and agent.state is AgentState.ACTIVE and agent.drain is None
        for agent in agents
    )


def _used_by_services(state: LeaderState) -> dict[AgentId, Resources]:
    used: dict[AgentId, Resources] = {}
    for name, running in state.registry.jobs.running.items():
        job = state.registry.jobs.records.get(name)
        if job is None or not job.info.is_service:
            continue
        for agent_id, count in running.items():
            one = Resources(job.info.template.resources.scalars)
            used[agent_id] = used.get(agent_id, NOTHING) + one.times(count)
    return used


def _preempt(state: LeaderState, now_ms: int) -> list[LeaderEffect]:
    """Preempt instances for the first job of a role.

    Victims are lower-priority jobs of the same role or, if the role is below its guarantee, jobs of
    roles that exceed theirs.
    """
    for holder in state.allocator.order.in_order(state.allocator.jobs):
        name = next(state.jobs.queue.of(holder.role), None)
        effects = [] if name is None else _preempt_for(state, name, now_ms)
        if effects:
            return effects
    return []


def _preempt_for(state: LeaderState, name: JobName, now_ms: int) -> list[LeaderEffect]:
    job = state.registry.jobs.records.get(name)
    wall_ms = state.wall_ms(now_ms)
    if job is None or job.info.is_gang:
        return []
    waiting = len(state.jobs.startable(job, PREEMPTED_FOR_MAX, wall_ms))
    owed = state.allocator.order.times_owed(job.info.role, job.info.template.resources, waiting)
    delay_ms = OWED_AFTER_MS if owed else PREEMPTED_AFTER_MS
    if state.jobs.waiting_since_ms[name] > wall_ms - delay_ms:
        return []
    choices = [
        (-starts, len(victims), room.agent_id, victims)
        for room in rooms_for(state, job.info)
        if unschedulable_reason(job.info, room) is UnschedulableReason.BUSY
        for starts, victims in _victims(state, job, room, owed)
    ]
    if not choices:
        return []
    # If this preemption does not help, another one follows after the delay.
    state.jobs.waiting_since_ms[name] = wall_ms
    _, _, agent_id, victims = min(choices, key=lambda choice: choice[:3])
    _set_reservation(state, AgentReservation(name, frozenset((agent_id,))))
    numbers: dict[JobName, list[int]] = {}
    for task in victims:
        instance_id = task.instance_id
        victim, number = instance_id.job, instance_id.number
        numbers.setdefault(victim, []).append(number)
    return [
        propose(state, StopInstances(victim, tuple(found), StopReason.PREEMPTED), now_ms)
        for victim, found in numbers.items()
    ]


def _victims(
    state: LeaderState, job: JobRecord, room: Room, owed: int
) -> Iterator[tuple[int, list[TaskRecord]]]:
    """Yield how many instances could start, with the tasks to preempt for them.

    The newest tasks with the lowest priority are chosen. Yield nothing if they do not suffice.
    Every role keeps its guarantee, so two roles cannot preempt each other forever.

    Args:
        owed: The number of instances that the role's guarantee covers. With 0, only
            lower-priority tasks of the same role are preempted.
    """
    order, role = state.allocator.order, job.info.role
    candidates: list[tuple[int, int, TaskRecord]] = []
    for task in state.registry.tasks_of_agent(room.agent_id):
        if task.framework_id != JOBS or not task.holds_resources:
            continue
        other = state.registry.jobs.records.get(task.instance_id.job)
        if other is None or state.registry.restore.protects(task):
            continue
        is_own = other.info.role == role
        if other.info.priority <= job.info.priority - PRIORITY_DISTANCE if is_own else owed:
            candidates.append((other.info.priority, -task.fence, task))
    victims: list[TaskRecord] = []
    free, taken, starts, needed = room.free, dict[str, Resources](), 0, 0
    for _, _, task in sorted(candidates, key=lambda found: (*found[:2], found[2].info.task_id)):
        more = taken.get(task.role, NOTHING) + task.info.resources
        if task.role != role and not order.can_spare(task.role, more, role):
            continue
        taken[task.role] = more
        free += task.info.resources
        if task.kill is None:
            victims.append(task)
        if (fitting := count_fitting(job.info, free, max(1, owed))) > starts:
            starts, needed = fitting, len(victims)
        if starts >= max(1, owed):
            break
    if starts:
        yield starts, victims[:needed]


def _longest_waiting(state: LeaderState, before_ms: int) -> JobName | None:
    """Return the job that has waited longest, if it has waited since `before_ms`."""
    waiting = state.jobs.waiting_since_ms
    name = min(waiting, key=lambda name: waiting[name], default=None)
    return name if name is not None and waiting[name] <= before_ms else None

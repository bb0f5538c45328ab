"""Helps jobs that wait for other jobs, for a large agent, or for less important work."""

from collections.abc import Iterator
from typing import Final

from master.jobs.dependencies import NeverStarts, waits_for
from master.jobs.fitting import Misfit, Room, misfit, number_fitting
from master.jobs.keeping_free import KeptFree, agents_to_keep
from master.leader.chore import Chore
from master.leader.effects import LeaderEffect
from master.leader.jobs.placing import jobs_of, update_jobs, want_agents
from master.leader.jobs.rooms import rooms_for
from master.leader.proposing import propose
from master.leader.state import LeaderState
from master.registry.jobs.records import JobRecord, StopReason
from master.registry.jobs.stopping import StopInstances
from master.registry.jobs.submitting import ControlJob, JobAction
from master.registry.records import AgentState, TaskRecord
from trimast.model.ids import AgentId, JobName
from trimast.model.job import JOBS
from trimast.model.resources import NOTHING, Resources

KEPT_AFTER_MS: Final = 300_000
"""An instance that fits on no agent at the moment is skipped. After this time the agent that comes
closest is kept free of other jobs, so that large instances do not wait for ever."""
PREEMPTED_AFTER_MS: Final = 60_000
OWED_AFTER_MS: Final = 5_000
"""The same for a role that uses less than it is guaranteed."""
PREEMPTED_FOR_MAX: Final = 20
"""Most instances that are made room for at a time."""
PRIORITY_DISTANCE: Final = 10
"""Only jobs with a priority that is lower by so much are stopped for another one."""


def help_waiting_jobs(state: LeaderState, now_ms: int) -> list[LeaderEffect]:
    state.do_again(Chore.HELP_WAITING_JOBS, now_ms, is_more=False)
    effects = _check_dependencies(state, now_ms)
    _keep_agents_free(state, now_ms)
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
            if not any(waits_for(state.registry.jobs, job)):
                ready.append(name)
        except NeverStarts as reason:
            effects.append(propose(state, ControlJob(name, JobAction.CANCEL, str(reason)), now_ms))
    if ready:
        update_jobs(state, ready, now_ms)
    return effects


def _keep_agents_free(state: LeaderState, now_ms: int) -> None:
    """For the job that has waited for longest."""
    kept = state.jobs.kept_free
    if kept is not None and _is_useful(state, kept):
        return
    _keep_free(state, None)
    if kept is not None:
        want_agents(state, now_ms)
    wall_ms = state.wall_ms(now_ms)
    name = _first_since(state, wall_ms - KEPT_AFTER_MS)
    job = state.registry.jobs.records.get(name) if name is not None else None
    if name is None or job is None:
        return
    agent_ids = agents_to_keep(job.info, rooms_for(state, job.info), _used_by_services(state))
    if agent_ids:
        _keep_free(state, KeptFree(name, agent_ids))
    else:
        state.jobs.waiting_since_ms[name] = wall_ms  # It is the turn of the next one.


def _keep_free(state: LeaderState, kept: KeptFree | None) -> None:
    state.jobs.kept_free = kept
    job = None if kept is None else state.registry.jobs.records.get(kept.job)
    if kept is None or job is None:
        state.allocator.reserved_for = {}
    else:
        state.allocator.reserved_for = dict.fromkeys(kept.agent_ids, jobs_of(job.info.role))


def _is_useful(state: LeaderState, kept: KeptFree) -> bool:
    """Whether the job still waits, and can run on all of these agents."""
    agents = [state.registry.agents.get(agent_id) for agent_id in kept.agent_ids]
    return kept.job in state.jobs.waiting_since_ms and all(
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
    """Stop other instances for the first job of a role: those of less important jobs of this role,
    or of roles that use more than they are guaranteed while this one uses less."""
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
    patience_ms = OWED_AFTER_MS if owed else PREEMPTED_AFTER_MS
    if state.jobs.waiting_since_ms[name] > wall_ms - patience_ms:
        return []
    choices = [
        (-starts, len(victims), room.agent_id, victims)
        for room in rooms_for(state, job.info)
        if misfit(job.info, room) is Misfit.BUSY
        for starts, victims in _victims(state, job, room, owed)
    ]
    if not choices:
        return []
    state.jobs.waiting_since_ms[name] = wall_ms  # If this is in vain, the next attempt follows.
    _, _, agent_id, victims = min(choices, key=lambda choice: choice[:3])
    _keep_free(state, KeptFree(name, frozenset((agent_id,))))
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
    """How many instances could start in place of the least important and newest ones, and these;
    nothing if there are too few. Each role keeps what it is guaranteed, so no two of them stop each
    other's for ever.

    Args:
        owed: how many its role is guaranteed; 0 to stop only less important ones of this role.
    """
    order, role = state.allocator.order, job.info.role
    candidates: list[tuple[int, int, TaskRecord]] = []
    for task in state.registry.tasks_of_agent(room.agent_id):
        if task.framework_id != JOBS or not task.holds_resources:
            continue
        other = state.registry.jobs.records.get(task.instance_id.job)
        if other is None:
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
        if (fitting := number_fitting(job.info, free, max(1, owed))) > starts:
            starts, needed = fitting, len(victims)
        if starts >= max(1, owed):
            break
    if starts:
        yield starts, victims[:needed]


def _first_since(state: LeaderState, before_ms: int) -> JobName | None:
    """The job that has waited for longest, if it began to wait before that time."""
    waiting = state.jobs.waiting_since_ms
    name = min(waiting, key=lambda name: waiting[name], default=None)
    return name if name is not None and waiting[name] <= before_ms else None

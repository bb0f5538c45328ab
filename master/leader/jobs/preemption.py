"""Stops less important instances, so that all waiting instances of a job can start at once.

Victims are instances of the same role with a much lower priority or, for a role below its
guarantee, instances of roles above theirs. Two roles therefore cannot preempt each other forever.
"""

from collections import Counter
from collections.abc import Iterator
from copy import copy
from itertools import islice
from typing import Final

from trimast.master.leader.effects import LeaderEffect, propose
from trimast.master.leader.jobs.feasibility import (
    Obstacle,
    Room,
    Snapshot,
    assess,
    assess_limits,
    count_placeable,
    eligible_agents,
    jobs_of,
)
from trimast.master.leader.jobs.memory.batches import take_batch
from trimast.master.leader.jobs.memory.reservations import Purpose, Reservation
from trimast.master.leader.periodic import PeriodicTask
from trimast.master.leader.state import LeaderState
from trimast.master.registry.jobs.records import JobRecord, StopReason
from trimast.master.registry.jobs.reports import StopInstances
from trimast.master.registry.records import TaskRecord
from trimast.model.ids import AgentId, JobName
from trimast.model.jobs.info import JOBS, JobInfo
from trimast.model.resources import NOTHING, Resources

PREEMPT_AFTER_MS: Final = 60_000
OWED_AFTER_MS: Final = 5_000
"""The delay before preemption for a role that is below its guarantee."""
PRIORITY_DISTANCE: Final = 10
"""A job preempts only jobs whose priority is lower by at least this much."""
PREEMPTED_FOR_MAX: Final = 200
"""The most instances to make room for in one event loop iteration. The rest follows at once."""
JOBS_PER_ROLE_MAX: Final = 20
TASKS_MAX: Final = 2_000
"""The most tasks to consider as victims in one event loop iteration."""


def preempt_instances(state: LeaderState, now_ms: int) -> list[LeaderEffect]:
    """Try one job per event loop iteration: the first ones of each role, in turn."""
    scheduler = state.jobs
    if state.settings.preempt and not scheduler.preemption.claimants:
        scheduler.preemption.claimants = dict.fromkeys(_find_claimants(state, now_ms))
    effects: list[LeaderEffect] = []
    for name in take_batch(scheduler.preemption.claimants, 1):
        job = state.registry.jobs.records.get(name)
        if job is not None and name in scheduler.queue:
            effects = _preempt_for(state, job, now_ms)
    state.reschedule(
        PeriodicTask.PREEMPT_INSTANCES, now_ms, is_more=bool(scheduler.preemption.claimants)
    )
    return effects


def _find_claimants(state: LeaderState, now_ms: int) -> Iterator[JobName]:
    """Yield the jobs that may have victims, so that no others are compared with all tasks."""
    scheduler = state.jobs
    jobs = state.registry.jobs
    order = state.allocator.order
    lowest: dict[str, int] = {}
    for job in filter(None, map(jobs.records.get, jobs.running if scheduler.queue else ())):
        lowest[job.info.role] = min(job.info.priority, lowest.get(job.info.role, job.info.priority))
    since_ms = state.wall_ms(now_ms) - OWED_AFTER_MS
    for role in scheduler.queue.roles:
        is_short = order.is_below_guarantee(role)
        names = islice(scheduler.queue.of(role), JOBS_PER_ROLE_MAX)
        for job in filter(None, map(jobs.records.get, names)):
            priority = job.info.priority
            if not is_short and priority - lowest.get(role, priority) < PRIORITY_DISTANCE:
                break
            if scheduler.waiting.since_ms[job.info.name] <= since_ms:
                yield job.info.name


def _preempt_for(state: LeaderState, job: JobRecord, now_ms: int) -> list[LeaderEffect]:
    info = job.info
    scheduler = state.jobs
    wall_ms = state.wall_ms(now_ms)
    own = scheduler.reservations.by_job.get(info.name)
    if own is not None and own.purpose is not Purpose.STARVATION:
        return []
    waiting = len(scheduler.startable(job, PREEMPTED_FOR_MAX, wall_ms))
    state.update_shares()
    owed = state.allocator.order.times_owed(info.role, info.template.resources, waiting)
    owed -= _number_promised(state, info, waiting)
    has_waited = wall_ms - scheduler.waiting.since_ms[info.name] >= PREEMPT_AFTER_MS
    wanted = waiting if has_waited else owed
    if wanted < (waiting if info.is_gang else 1) or not waiting:
        return []
    plan = _Plan(Snapshot(state, info), owed, has_waited=has_waited)
    plan.make_room(wanted)
    if not plan.victims or not assess(plan.snapshot, wanted).instances:
        return []
    each = info.template.resources.amounts
    count = plan.agents.total()
    reservation = Reservation(Purpose.PREEMPTION, info.role, each, count, plan.agents, now_ms)
    scheduler.reservations.put(info.name, reservation)
    if count == PREEMPTED_FOR_MAX:
        scheduler.preemption.unfinished.add(info.name)
    numbers: dict[JobName, list[int]] = {}
    for task in plan.victims:
        numbers.setdefault(task.instance_id.job, []).append(task.instance_id.number)
    return [
        propose(state, StopInstances(victim, tuple(found), StopReason.PREEMPTED), now_ms)
        for victim, found in numbers.items()
    ]


def _number_promised(state: LeaderState, job: JobInfo, limit: int) -> int:
    """Return how much of the unmet guarantee, in instances, other preemptions already cover."""
    found = state.jobs.reservations.by_job.values()
    amounts = [
        e.per_instance.times(e.instances)
        for e in found
        if e.purpose is Purpose.PREEMPTION and e.role == job.role
    ]
    if not amounts:
        return 0
    order = state.allocator.order
    needed = job.template.resources
    with order.assuming(used={jobs_of(job.role): sum(amounts, NOTHING)}):
        left = order.times_owed(job.role, needed, limit)
    return order.times_owed(job.role, needed, limit) - left


class _Plan:
    """Chooses victims for one instance after the other, the newest of the lowest priority first.

    Args:
        owed: The number of instances that the role's guarantee covers. Only these may displace
            other roles.
        has_waited: Whether the job has waited long enough to displace its own role.

    Attributes:
        agents: The number of instances for which each agent will have room.
    """

    def __init__(self, snapshot: Snapshot, owed: int, *, has_waited: bool) -> None:
        self.snapshot: Final = snapshot
        self.agents: Counter[AgentId] = Counter()
        self.victims: list[TaskRecord] = []
        self._owed = owed
        self._has_waited = has_waited
        self._taken: dict[str, Resources] = {}
        self._candidates: dict[AgentId, list[TaskRecord]] = {}
        self._own_role: list[TaskRecord] = []
        self._gone: set[int] = set()

    def make_room(self, wanted: int) -> None:
        self._collect_candidates()
        priorities = sorted({self._rank(t)[0] for each in self._candidates.values() for t in each})
        for priority in (None, *priorities) if priorities else ():
            for agent_id in self._agents_by_victim():
                while self.agents.total() < wanted and self._add_instance(agent_id, priority):
                    pass

    def _collect_candidates(self) -> None:
        state = self.snapshot.state
        job = self.snapshot.job
        examined = 0
        search = state.jobs.preemption
        for agent_id in search.rotate(list(eligible_agents(state, job))):
            if examined >= TASKS_MAX:
                search.cut_short(len(self._candidates))
                break
            self.snapshot.add(agent_id)
            tasks = [t for t in state.registry.tasks_of_agent(agent_id) if t.holds_resources]
            examined += 1 + len(tasks)
            for task in tasks:
                if task.kill is not None:
                    self.snapshot.release(task)
            self._candidates[agent_id] = sorted(filter(self._may_stop, tasks), key=self._rank)
        found = (task for tasks in self._candidates.values() for task in tasks)
        self._own_role = sorted((each for each in found if each.role == job.role), key=self._rank)

    def _may_stop(self, task: TaskRecord) -> bool:
        registry = self.snapshot.state.registry
        job = self.snapshot.job
        if task.framework_id != JOBS or task.kill is not None or registry.restore.protects(task):
            return False
        if registry.jobs.is_outgoing(task.instance_id):
            return False  # It ends with its surge.
        other = registry.jobs.records.get(task.instance_id.job)
        if other is None or task.role != job.role:
            return other is not None and self._owed > 0
        return self._has_waited and other.info.priority <= job.priority - PRIORITY_DISTANCE

    def _rank(self, task: TaskRecord) -> tuple[int, bool, int, str]:
        other = self.snapshot.state.registry.jobs.records[task.instance_id.job].info
        return other.priority, other.is_at_most_once, -task.fence, task.info.task_id

    def _agents_by_victim(self) -> list[AgentId]:
        def key(agent_id: AgentId) -> tuple[object, ...]:
            tasks = self._candidates[agent_id]
            return (1, self._rank(tasks[0])) if tasks else (0, agent_id)

        return sorted(self._candidates, key=key)

    def _add_instance(self, agent_id: AgentId, priority: int | None) -> bool:
        """Make room for one more instance with victims of at most this priority, or do nothing."""
        snapshot = self.snapshot
        job = self.snapshot.job
        trial = copy(snapshot.rooms[agent_id])
        taken = dict(self._taken)
        chosen = list[TaskRecord]()
        count = self.agents[agent_id] + 1
        for task in self._choose(self._candidates[agent_id], priority, taken):
            if count_placeable(job, trial, count) == count:
                break
            chosen.append(task)
            taken[task.role] = taken.get(task.role, NOTHING) + task.info.resources.amounts
            trial.add_free(task.info.resources)
        if count_placeable(job, trial, count) < count:
            return False
        chosen = self._without_needless(snapshot.rooms[agent_id], chosen, count)
        more = (t for t in self._choose(self._own_role, priority, taken) if t not in chosen)
        while (obstacle := self._find_quota_obstacle(chosen)) is not None:
            task_or_none = None if obstacle is Obstacle.MAX_PARALLEL else next(more, None)
            if task_or_none is None:
                return False
            chosen.append(task_or_none)
        for task in chosen:
            snapshot.release(task)
            self._gone.add(id(task))
            self._taken[task.role] = (
                self._taken.get(task.role, NOTHING) + task.info.resources.amounts
            )
        self.victims += chosen
        self.agents[agent_id] = count
        return True

    def _choose(
        self, tasks: list[TaskRecord], priority: int | None, taken: dict[str, Resources]
    ) -> Iterator[TaskRecord]:
        """Yield the tasks that may still be stopped. Every other role keeps its guarantee."""
        order = self.snapshot.state.allocator.order
        role = self.snapshot.job.role
        for task in tasks:
            if priority is None or self._rank(task)[0] > priority:
                return
            if id(task) in self._gone:
                continue
            less = taken.get(task.role, NOTHING) + task.info.resources.amounts
            is_owed = self.agents.total() < self._owed
            if task.role == role or (is_owed and order.can_spare(task.role, less, role)):
                yield task

    def _without_needless(
        self, room: Room, tasks: list[TaskRecord], count: int
    ) -> list[TaskRecord]:
        """Spare the tasks without which there is room anyway, the most important ones first."""
        for spared in tasks[-2::-1]:
            trial = copy(room)
            others = [task for task in tasks if task is not spared]
            for task in others:
                trial.add_free(task.info.resources)
            if count_placeable(self.snapshot.job, trial, count) == count:
                tasks = others
        return tasks

    def _find_quota_obstacle(self, stopped: list[TaskRecord]) -> Obstacle | None:
        """Return what keeps the next instance from starting if these tasks are stopped as well."""
        trial = copy(self.snapshot)
        count = self.agents.total() + 1
        trial.released = dict(trial.released)
        for task in stopped:
            trial.release_quota(task.participant, task.info.resources)
        verdict = assess_limits(trial, count)
        return None if verdict.instances == count else verdict.obstacle or Obstacle.QUOTA

"""Sends short instances to their agent before there is room for them, behind running ones.

The agent starts the next one as soon as the one before it has ended. So no core stands still until
the masters know of that and have chosen what follows. An instance is lined up only if it
would be chosen anyway, and only for the next fraction of a second: see `master/jobs/pace.py`.
"""

from collections.abc import Iterable, Iterator
from itertools import islice, takewhile
from typing import Final

from master.leader.chore import Chore
from master.leader.effects import LeaderEffect, SendOrder
from master.leader.events import CommandDecided
from master.leader.jobs.placing import jobs_of, update_jobs
from master.leader.proposing import propose
from master.leader.run_orders import run_task
from master.leader.state import LeaderState
from master.registry.jobs.lining_up import PrefetchInstances, PrefetchQueue, can_prefetch
from master.registry.jobs.records import JobRecord
from master.registry.records import TaskRecord
from trimast.model.agent_link import KillTask
from trimast.model.ids import AgentId, JobName, TaskId, TaskKey
from trimast.model.job import JOBS, task_id_of
from trimast.model.refusal import Refused

WAIT_MAX_MS: Final = 2_000
CALLED_BACK_MAX: Final = 500
"""Most tasks that one event loop turn calls back. The others start within a moment."""


def line_up_behind(
    state: LeaderState, tasks: Iterable[TaskRecord], now_ms: int
) -> list[LeaderEffect]:
    """Let further instances of their jobs follow these running tasks."""
    if not state.settings.place_jobs:
        return []
    by_job: dict[JobName, list[TaskRecord]] = {}
    for task in tasks:
        by_job.setdefault(task.instance_id.job, []).append(task)
    commands = [_next_of(state, name, running, now_ms) for name, running in by_job.items()]
    return [propose(state, command, now_ms) for command in commands if command is not None]


def on_instances_lined_up(
    state: LeaderState, command: PrefetchInstances, event: CommandDecided, now_ms: int
) -> list[LeaderEffect]:
    state.jobs.lines.end(command)
    update_jobs(state, (command.job,), now_ms)
    if isinstance(event.outcome, Refused):
        return []
    links = ((task, state.agents.active_link(task.agent_id)) for task in event.outcome.tasks)
    return [run_task(state, link.link_id, task) for task, link in links if link is not None]


def call_back(state: LeaderState, tasks: Iterable[TaskRecord]) -> list[LeaderEffect]:
    """Ask agents to return those of these tasks that have not started. They report that, and their
    instances wait again."""
    effects: list[LeaderEffect] = []
    for task in islice((task for task in tasks if task.behind is not None), CALLED_BACK_MAX):
        link = state.agents.active_link(task.agent_id)
        if link is not None:
            order = KillTask(JOBS, task.info.task_id, grace_ms=None, unless_started=True)
            effects.append(SendOrder(link.link_id, order))
    return effects


def call_back_overdue(state: LeaderState, now_ms: int) -> list[LeaderEffect]:
    """An instance that has got behind one that takes long can start elsewhere."""
    state.do_again(Chore.CALL_BACK_INSTANCES, now_ms, is_more=False)
    registry, since_ms = state.registry, state.wall_ms(now_ms) - WAIT_MAX_MS
    lined_up = (registry.tasks[TaskKey(JOBS, task_id)] for task_id in registry.next_of.values())
    return call_back(state, takewhile(lambda task: task.launched_at_ms <= since_ms, lined_up))


def lined_up_of(state: LeaderState, name: JobName) -> Iterator[TaskRecord]:
    """The tasks of a job that wait on their agents."""
    jobs = state.registry.jobs
    for number in jobs.prefetched.get(name, ()):
        task_id = task_id_of(name, number, jobs.instances[name][number].attempt)
        yield state.registry.tasks[TaskKey(JOBS, task_id)]


def _next_of(
    state: LeaderState, name: JobName, running: list[TaskRecord], now_ms: int
) -> PrefetchInstances | None:
    jobs, job = state.registry.jobs, state.registry.jobs.records.get(name)
    pace = state.jobs.paces.get(name)
    if job is None or pace is None or not can_prefetch(job.info):
        return None
    left = job.unstarted + jobs.number_idle(name)
    length = pace.line_length(jobs.number_running(name), left)
    missing = _missing(state, job, running, length, now_ms)
    numbers = state.jobs.next_numbers(job, sum(missing.values()), state.wall_ms(now_ms))
    lines: dict[TaskId, list[int]] = {}
    while numbers:
        for behind in [each for each, count in missing.items() if count][: len(numbers)]:
            lines.setdefault(behind, []).append(numbers.pop(0))
            missing[behind] -= 1
    if not lines:
        return None
    placed = tuple(PrefetchQueue(behind, tuple(each)) for behind, each in lines.items())
    command = PrefetchInstances(name, placed, job.info.role)
    state.jobs.lines.begin(command)
    return command


def _missing(
    state: LeaderState, job: JobRecord, running: list[TaskRecord], length: int, now_ms: int
) -> dict[TaskId, int]:
    """How many more instances should follow, by the last task of each line."""
    missing: dict[TaskId, int] = {}
    is_next: dict[AgentId, bool] = {}
    for task in running:
        last, number = task.info.task_id, 0
        while last in state.registry.next_of:
            last, number = state.registry.next_of[last], number + 1
        # Several at a time, to save messages.
        if number > length // 2 or number == length or last in state.jobs.lines.extended:
            continue
        agent_id = task.agent_id
        if agent_id not in is_next:
            is_next[agent_id] = _is_next(state, job, agent_id, now_ms)
        if is_next[agent_id]:
            missing[last] = length - number
    return missing


def _is_next(state: LeaderState, job: JobRecord, agent_id: AgentId, now_ms: int) -> bool:
    """Whether the job gets the resources back when one of its instances ends on this agent."""
    link = state.agents.active_link(agent_id)
    if link is None or link.is_short_of_space:
        return False
    if agent_id in state.jobs.failing.streaks.get(job.info.name, {}):
        return False
    needed = job.info.template.resources
    holder, held = jobs_of(job.info.role), state.ledger.held_by(jobs_of(job.info.role))
    if not held.covers(needed.amounts):
        return False
    if not state.jobs.queue.is_next(job.info, job.owner, job.index):
        return False
    order = state.allocator.order
    order.set_used(holder, held - needed.amounts)
    try:
        return state.allocator.is_next(holder, agent_id, needed, now_ms)
    finally:
        order.set_used(holder, held)

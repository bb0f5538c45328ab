"""Starts instances of jobs on agents with free resources.

The jobs of a role take part in allocation like a framework. When the allocator gives them an agent,
instances are placed there directly instead of sending an offer.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Final

from master.leader.agents.run_orders import run_task
from master.leader.agents.usable_resources import usable_free, usable_total
from master.leader.allocator.shares import times_within
from master.leader.effects import LeaderEffect, propose
from master.leader.events import CommandDecided
from master.leader.jobs.feasibility import Room, fits_in, most_free
from master.leader.jobs.placement import Placer
from master.leader.jobs.scheduler import Pace
from master.leader.periodic import PeriodicTask
from master.leader.state import LeaderState
from master.registry.jobs.records import JobRecord
from master.registry.jobs.starts import AgentAssignment, StartInstances
from master.registry.records import Participant, TaskRecord
from trimast.model.ids import AgentId, JobName
from trimast.model.jobs.info import JOBS, JobInfo
from trimast.model.ports import as_resources, ports_in
from trimast.model.refusal import Refused
from trimast.model.resources import NOTHING, Resources

STARTED_MAX: Final = 50
"""The most instances in one command."""
CHECKS_MAX: Final = 1_000
"""The approximate limit of job-to-agent comparisons in one event loop iteration."""
CHECKS_PER_START: Final = 7
"""The cost of starting one instance, in comparisons."""
RECLAIM_OFFERS_AFTER_MS: Final = 100
"""The interval at which jobs are compared with open offers.

Allocation may find room earlier. With thousands of unschedulable jobs, this takes a few percent of
the leader's time.
"""
HELD_BACK_MS: Final = 1_000
"""How long jobs wait before they retry agents that a quota keeps them from using."""
_FOREVER_MS: Final = 1 << 50


def jobs_of(role: str) -> Participant:
    return Participant(JOBS, role)


def update_jobs(state: LeaderState, names: Iterable[JobName], now_ms: int) -> None:
    """Requeue these changed jobs, and request agents if they have instances to start."""
    if not state.settings.place_jobs:
        return
    wall_ms = state.wall_ms(now_ms)
    is_new = False
    for name in names:
        was_queued = name in state.jobs.queue
        state.jobs.update(name, wall_ms)
        if name in state.jobs.queue and not was_queued:
            is_new = True
            state.jobs.uncompared.append(name)
    if is_new or any(jobs_of(role) not in state.allocator.order for role in state.jobs.queue.roles):
        request_agents(state, now_ms)
    if is_new:
        state.schedule_by(PeriodicTask.RECLAIM_OFFERS, now_ms + RECLAIM_OFFERS_AFTER_MS, now_ms)
    if is_new and state.jobs.gangs:
        state.schedule_by(PeriodicTask.START_GANGS, now_ms, now_ms)


def retry_instances(state: LeaderState, now_ms: int) -> list[LeaderEffect]:
    """Requeue the jobs whose retry delay has elapsed."""
    state.reschedule(PeriodicTask.RETRY_INSTANCES, now_ms, is_more=False)
    wall_ms = state.wall_ms(now_ms)
    due = [name for name, wake_at_ms in state.jobs.wake_at_ms.items() if wake_at_ms <= wall_ms]
    if due:
        update_jobs(state, due, now_ms)
    if state.jobs.queue and state.jobs.failing.is_try_due(now_ms):
        request_agents(state, now_ms)
    return []


def request_agents(state: LeaderState, now_ms: int) -> None:
    """Add the queued roles to allocation, including agents that had no room earlier."""
    holders = [jobs_of(role) for role in state.jobs.queue.roles]
    for holder in holders:
        state.allocator.filters.clear(holder)
    state.allocator.add(holders)
    state.offer_soon((), now_ms)


def place_instances(
    state: LeaderState, role: str, agent_ids: Iterable[AgentId], now_ms: int
) -> list[LeaderEffect]:
    """Start waiting instances of a role's jobs on these agents.

    Jobs that do not fit are skipped until the round completes, which may take several event loop
    iterations. Otherwise large jobs at the head of the queue would block all others.
    """
    # The allocator has charged the role for all free resources of these agents.
    state.allocator.order.set_used(jobs_of(role), state.ledger.held_by(jobs_of(role)))
    rooms = [room_on(state, agent_id) for agent_id in agent_ids]
    largest_free = most_free(rooms)
    effects: list[LeaderEffect] = []
    skipped = state.jobs.skipped.setdefault(role, set())
    checks = 0
    waiting = state.jobs.queue.of(role)
    while checks < CHECKS_MAX and (name := next(waiting, None)) is not None:
        if name in skipped:
            continue
        job = state.registry.jobs.records.get(name)
        checks += 1
        # It may have been removed by a command that was applied, but not announced yet.
        if job is None or job.info.is_gang or not fits_in(job.info, largest_free):
            skipped.add(name)
            continue
        checks += len(rooms)
        start = _place_some(state, job, rooms, now_ms)
        if start is None:
            skipped.add(name)
            continue
        effects.append(propose(state, start, now_ms))
        checks += CHECKS_PER_START * len(start.numbers)
        waiting = state.jobs.queue.of(role)  # Another user may be next.
    is_done = checks < CHECKS_MAX
    if is_done:
        del state.jobs.skipped[role]
    _return_unused(state, role, rooms, now_ms, is_done=is_done)
    return effects


def on_instances_started(
    state: LeaderState, command: StartInstances, event: CommandDecided, now_ms: int
) -> list[LeaderEffect]:
    needed = state.jobs.end_start(command)
    outcome = event.outcome
    tasks = () if isinstance(outcome, Refused) else outcome.tasks
    started: dict[AgentId, list[TaskRecord]] = {}
    for task in tasks:
        started.setdefault(task.agent_id, []).append(task)
    for on in command.starts:
        kept = started.get(on.agent_id, [])
        used = [port for task in kept if on.ports for port in ports_in(task.info.resources)]
        if kept:
            state.ledger.commit_promise(on.agent_id, _times(needed, len(kept), used))
        if len(kept) < len(on.numbers):
            left = _times(needed, len(on.numbers) - len(kept), set(on.ports) - set(used))
            state.ledger.cancel_promise(on.agent_id, jobs_of(command.role), left)
    if len(tasks) < len(command.numbers):
        state.offer_soon([on.agent_id for on in command.starts], now_ms)
    state.jobs.paces.setdefault(command.job, Pace(now_ms))
    update_jobs(state, (command.job,), now_ms)
    effects: list[LeaderEffect] = []
    for task in tasks:
        link = state.agents.active_link(task.agent_id)
        if link is not None:  # Otherwise it is sent when the agent reconnects.
            effects.append(run_task(state, link.link_id, task))
    return effects


def _place_some(
    state: LeaderState, job: JobRecord, rooms: list[Room], now_ms: int
) -> StartInstances | None:
    """Place as many of the job's next instances as fit, and return the command."""
    numbers = startable(state, job, STARTED_MAX, now_ms)
    if not numbers:
        return None
    prepare_rooms(state, job.info, rooms)
    placed = _choose_agents(state, job.info, numbers, rooms, now_ms)
    return start_on(state, job, placed, rooms, now_ms) if placed else None


def startable(state: LeaderState, job: JobRecord, limit: int, now_ms: int) -> list[int]:
    """Return the numbers of the instances that can start now within the role's quota."""
    allowed = state.allocator.order.allowed(jobs_of(job.info.role))
    limit = times_within(job.info.template.resources, allowed, limit)
    found = state.jobs.startable(job, limit, state.wall_ms(now_ms)) if limit > 0 else []
    return found if len(found) <= limit else []  # A gang starts completely or not at all.


def start_on(
    state: LeaderState,
    job: JobRecord,
    placed: Mapping[AgentId, Sequence[int]],
    rooms: Iterable[Room],
    now_ms: int,
) -> StartInstances:
    """Build the start command, and promise its resources until the log decides it."""
    name, holder = job.info.name, jobs_of(job.info.role)
    ports = {room.agent_id: tuple(room.ports) for room in rooms if room.ports}
    starts: list[AgentAssignment] = []
    for agent_id, started in placed.items():
        on = AgentAssignment(agent_id, tuple(started), ports.get(agent_id, ()))
        needed = _times(job.info.template.resources, len(started), on.ports)
        state.ledger.promise(agent_id, holder, needed)
        starts.append(on)
    # The next start in this iteration must not exceed a limit.
    state.allocator.order.set_used(holder, state.ledger.held_by(holder))
    start = StartInstances(name, tuple(starts), job.version, job.info.role)
    state.jobs.begin_start(job.info, start)
    state.jobs.update(name, state.wall_ms(now_ms))
    return start


def _times(needed: Resources, count: int, ports: Collection[int]) -> Resources:
    """Return the resources of `count` instances with these ports."""
    return needed.times(count) + as_resources(ports) if ports else needed.times(count)


def _choose_agents(
    state: LeaderState, job: JobInfo, numbers: list[int], rooms: list[Room], now_ms: int
) -> dict[AgentId, list[int]]:
    placed: dict[AgentId, list[int]] = {}
    new: list[int] = []
    placer = Placer(job, rooms, state.jobs.ports)
    for number in numbers:
        instance = state.registry.jobs.instance(job.name, number)
        if instance is None or not instance.avoid:
            new.append(number)
        elif (agent_id := placer.place_again(instance.avoid)) is not None:
            placed.setdefault(agent_id, []).append(number)
    if new and (agent_id := _agent_to_try_again(state, job, rooms, now_ms)) is not None:
        placed.setdefault(agent_id, []).append(new.pop(0))
    for agent_id, count in placer.place(len(new)).items():
        placed.setdefault(agent_id, []).extend(new[:count])
        del new[:count]
    return placed


def _agent_to_try_again(
    state: LeaderState, job: JobInfo, rooms: list[Room], now_ms: int
) -> AgentId | None:
    """Return a failing agent whose backoff has elapsed and that has room, or None."""
    failing = state.jobs.failing
    for agent_id, streak in failing.of(job.name).items():
        room = next((room for room in rooms if room.agent_id == agent_id), None)
        if room is None or streak.next_try_ms > now_ms:
            continue
        room.is_failing = False
        found = Placer(job, [room], state.jobs.ports).place(1)
        room.is_failing = True
        if found:
            failing.delay_next_try(streak, now_ms)
            return agent_id
    return None


def _return_unused(
    state: LeaderState, role: str, rooms: list[Room], now_ms: int, *, is_done: bool
) -> None:
    """Return the resources that no instance can use to the allocator."""
    order, holder = state.allocator.order, jobs_of(role)
    if role not in state.jobs.queue.roles:
        state.allocator.remove([holder])
    if is_done:
        wait_ms = HELD_BACK_MS if order.allowed(holder) else _FOREVER_MS
        for room in rooms:
            left = usable_free(state, room.agent_id)
            if left != NOTHING:
                state.allocator.filters.add(holder, room.agent_id, left, now_ms + wait_ms)
    if len(order) > 1 or not is_done:
        state.offer_soon([room.agent_id for room in rooms], now_ms)


def room_on(state: LeaderState, agent_id: AgentId) -> Room:
    link = state.agents.link_of.get(agent_id)
    return Room(
        state.registry.agents[agent_id],
        usable_total(state, agent_id),
        usable_free(state, agent_id),
        is_connected=link is not None,
        can_bridge=link is None or link.can_bridge,
    )


def rooms_for(state: LeaderState, job: JobInfo) -> list[Room]:
    """Return rooms for all agents, including unreachable and draining ones."""
    known = [agent_id for agent_id in state.ledger.accounts if agent_id in state.registry.agents]
    rooms = [room_on(state, agent_id) for agent_id in known]
    prepare_rooms(state, job, rooms)
    return rooms


def ready_rooms_for(state: LeaderState, job: JobInfo) -> list[Room]:
    """Return rooms for the agents that are connected and have disk space."""
    links = map(state.agents.active_link, list(state.ledger.accounts))
    ready = [link.agent_id for link in links if link is not None and not link.is_short_of_space]
    rooms = [room_on(state, agent_id) for agent_id in ready if agent_id in state.registry.agents]
    prepare_rooms(state, job, rooms)
    return rooms


def prepare_rooms(state: LeaderState, job: JobInfo, rooms: list[Room]) -> None:
    """Fill in the job-specific fields of the rooms."""
    running = state.registry.jobs.running_on(job.name)
    failing, reserved = state.jobs.failing.of(job.name), state.jobs.reservation
    for room in rooms:
        room.running, room.ports = running[room.agent_id], []
        room.is_failing = room.agent_id in failing
        room.is_reserved = (
            reserved is not None
            and reserved.job != job.name
            and room.agent_id in reserved.agent_ids
        )

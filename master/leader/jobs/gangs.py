"""Gang scheduling: starts all instances of a job at once when there is room for them.

A gang is compared with all agents, not only those that the allocator assigns to its role, because
the room that it needs rarely becomes free on all agents at the same moment.
"""

from master.leader.effects import LeaderEffect, propose
from master.leader.jobs.feasibility import Room
from master.leader.jobs.placement import Placer
from master.leader.jobs.starts import STARTED_MAX, ready_rooms_for, start_on, startable
from master.leader.periodic import PeriodicTask
from master.leader.state import LeaderState
from master.registry.jobs.records import JobRecord
from master.registry.jobs.starts import StartInstances


def start_gangs(state: LeaderState, now_ms: int) -> list[LeaderEffect]:
    """Try one gang per event loop iteration, ordered by role share and then by priority."""
    jobs, records = state.jobs, state.registry.jobs.records
    if any(len(start.numbers) > STARTED_MAX for start in jobs.needed):
        # Start one at a time, since the log may apply several commands in one iteration.
        state.reschedule(PeriodicTask.START_GANGS, now_ms, is_more=True)
        return []
    if not jobs.untried:
        found = [records[name] for name in jobs.gangs if name in records]
        ranked = state.allocator.order.in_order(state.allocator.jobs)
        rank = {holder.role: place for place, holder in enumerate(ranked)}
        found.sort(key=lambda job: (-rank.get(job.info.role, 0), job.info.priority, -job.index))
        jobs.untried = [job.info.name for job in found]
    job = records.get(jobs.untried.pop()) if jobs.untried else None
    state.reschedule(PeriodicTask.START_GANGS, now_ms, is_more=bool(jobs.untried))
    start = _plan_start(state, job, now_ms) if job is not None else None
    return [propose(state, start, now_ms)] if start is not None else []


def _plan_start(state: LeaderState, job: JobRecord, now_ms: int) -> StartInstances | None:
    numbers = startable(state, job, job.info.count, now_ms)
    if not numbers:
        return None
    instances = state.registry.jobs.instances.get(job.info.name, {})
    avoided = {agent_id for instance in instances.values() for agent_id in instance.avoid}
    rooms = ready_rooms_for(state, job.info)
    if all(room.agent_id not in avoided and not room.is_failing for room in rooms):
        return _start_in(state, job, numbers, rooms, now_ms)
    better = [room for room in rooms if room.agent_id not in avoided]
    start = _start_in(state, job, numbers, better, now_ms)
    if start is not None:
        return start
    # As a last resort, use agents on which instances have failed.
    rooms = ready_rooms_for(state, job.info)
    for room in rooms:
        room.is_failing = False
    return _start_in(state, job, numbers, rooms, now_ms)


def _start_in(
    state: LeaderState, job: JobRecord, numbers: list[int], rooms: list[Room], now_ms: int
) -> StartInstances | None:
    counts = Placer(job.info, rooms, state.jobs.ports).place(len(numbers))
    if sum(counts.values()) < len(numbers):
        return None
    left = iter(numbers)
    placed = {agent_id: [next(left) for _ in range(count)] for agent_id, count in counts.items()}
    return start_on(state, job, placed, rooms, now_ms)

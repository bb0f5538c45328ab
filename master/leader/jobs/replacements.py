"""Stops instances of a service only if their replacements can start, and keeps the room for them.

Rolling updates, rolling restarts, drains and moves all use this.
"""

from collections import Counter
from collections.abc import Sequence
from itertools import islice
from typing import Final

from trimast.master.leader.effects import LeaderEffect, propose
from trimast.master.leader.frameworks.offers import rescind
from trimast.master.leader.jobs.feasibility import (
    Snapshot,
    UnschedulableReason,
    assess,
    assess_limits,
    count_placeable,
    eligible_agents,
    unschedulable_reason,
)
from trimast.master.leader.jobs.health import is_instance_up
from trimast.master.leader.jobs.memory.reservations import Purpose, Reservation
from trimast.master.leader.jobs.placement import Placer, find_home
from trimast.master.leader.state import LeaderState
from trimast.master.registry.jobs.records import JobRecord, StopReason
from trimast.master.registry.jobs.reports import StopInstances
from trimast.master.registry.jobs.surges import SurgeInstances, SurgeStep, outgoing_task
from trimast.model.ids import AgentId, JobName
from trimast.model.ports import PortPicker

TRIED_MAX: Final = 50
"""The most instances without room for a replacement to examine in one call."""


def replace_instances(
    state: LeaderState,
    job: JobRecord,
    numbers: Sequence[int],
    limit: int,
    reason: StopReason,
    now_ms: int,
) -> tuple[list[int], list[LeaderEffect]]:
    """Replace up to `limit` of these running instances, and return those that are chosen.

    Where there is room, a healthy instance is replaced by a surge, or else it is stopped first.
    Offers are rescinded only if there is no other room. A gang is replaced as a whole.
    """
    name = job.info.name
    plans = [(numbers, False)]
    if job.info.update.surges:
        outgoing = {n: task for n in numbers if (task := outgoing_task(state.registry, name, n))}
        healthy = [n for n in numbers if n not in outgoing and is_instance_up(state, name, n)]
        # Stopping these costs no availability. The others wait until their surge is over.
        spare = {n for n, task in outgoing.items() if task.kill is None}
        spare.update(set(numbers).difference(healthy, outgoing))
        plans = [([n for n in numbers if n in spare], False), (healthy, True), (healthy, False)]
    for candidates, surges in (plan for plan in plans if plan[0]):
        for takes_offers in (False, True) if state.ledger.open_offers else (False,):
            chosen, agents = find_replaceable(
                state, job, candidates, limit, takes_offers=takes_offers, surges=surges
            )
            if chosen:
                reserve_replacements(state, job, chosen, agents, now_ms)
                offers = [offer for each in agents for offer in state.ledger.offers_of(each)]
                effects = rescind(state, offers, now_ms) if takes_offers else []
                command = (
                    SurgeInstances(name, tuple(chosen), SurgeStep.BEGIN, reason)
                    if surges
                    else StopInstances(name, tuple(chosen), reason)
                )
                return chosen, [*effects, propose(state, command, now_ms)]
    return [], []


def find_replaceable(
    state: LeaderState,
    job: JobRecord,
    numbers: Sequence[int],
    limit: int,
    *,
    takes_offers: bool,
    surges: bool = False,
) -> tuple[list[int], Counter[AgentId]]:
    """Return the instances that may be stopped, and the agents for all pending replacements.

    Args:
        surges: The instances keep running, so their replacements need room beside them.
    """
    info = job.info
    registry = state.registry
    instances = registry.jobs.instances.get(info.name, {})
    pending = {n: None for n in _numbers_down(state, job) if n not in numbers}
    if info.is_gang:
        pending = dict.fromkeys(n for n in instances if n not in numbers[:1])
        numbers = numbers[:1]
        limit = 1
    snapshot = Snapshot(state, info, eligible_agents(state, info))
    for agent_id, room in snapshot.rooms.items():
        room.is_failing &= not info.is_gang
        for offer in state.ledger.offers_of(agent_id) if takes_offers else ():
            room.add_free(offer.resources)
    for number in pending:
        if instances[number].is_running:
            snapshot.release(registry.task_of_instance(info.name, number))
    chosen: list[int] = []
    fitting = sum(count_placeable(info, room, info.count) for room in snapshot.rooms.values())
    for position, number in enumerate(numbers):
        if len(chosen) == limit or position - len(chosen) == TRIED_MAX:
            break
        task = registry.task_of_instance(info.name, number)
        trial = snapshot.copy(task.agent_id)
        if not surges:
            trial.release(task)
        gained = _count_on(trial, task.agent_id) - _count_on(snapshot, task.agent_id)
        wanted = info.count if info.is_gang else len(pending) + len(chosen) + 1
        if fitting + gained >= wanted == assess_limits(trial, wanted).instances:
            snapshot = trial
            fitting = fitting + gained
            chosen.append(number)
    count = assess(snapshot, info.count if info.is_gang else len(pending) + len(chosen)).instances
    placer = Placer(info, snapshot.rooms.values(), PortPicker())
    homes = filter(None, (find_home(state, info, number) for number in (*pending, *chosen)))
    agents = Counter(islice(filter(placer.place_on, homes), count))
    return chosen, agents + Counter(placer.place(count - agents.total()))


def can_move(state: LeaderState, job: JobRecord, number: int) -> bool:
    """Return whether another agent can take a running instance: at once for a service."""
    info = job.info
    task = state.registry.task_of_instance(job.info.name, number)
    others = [each for each in eligible_agents(state, info) if each != task.agent_id]
    snapshot = Snapshot(state, info, others)
    if info.is_gang or not info.is_service:
        reasons = {unschedulable_reason(info, room) for room in snapshot.rooms.values()}
        has_room = bool(others if info.is_gang else reasons - {UnschedulableReason.MAX_PER_AGENT})
    else:
        for offer in (offer for each in others for offer in state.ledger.offers_of(each)):
            snapshot.rescind(offer)
        snapshot.release(task)
        has_room = bool(assess(snapshot, 1).instances)
    if not (has_room and info.is_service):
        return has_room
    return bool(find_replaceable(state, job, [number], 1, takes_offers=True)[0])


def reserve_replacements(
    state: LeaderState, job: JobRecord, numbers: list[int], agents: Counter[AgentId], now_ms: int
) -> None:
    """Reserve what `find_replaceable` has found, so that no other job takes it in between."""
    info = job.info
    instances = state.registry.jobs.instances[job.info.name]
    stopped = instances if info.is_gang else (*_numbers_down(state, job), *numbers)
    reservation = Reservation(
        Purpose.REPLACEMENT,
        info.role,
        info.template.resources.amounts,
        agents.total(),
        agents,
        now_ms,
        {number: instances[number].attempt for number in stopped},
    )
    state.jobs.reservations.put(info.name, reservation)


def keep_room_for_replacements(state: LeaderState, name: JobName, now_ms: int) -> None:
    """Reserve room for the instances of a service that are stopping, or down during an update.

    They lack a reservation after a move, a failover, a failed new version or a change of the job.
    """
    job = state.registry.jobs.records.get(name)
    jobs = state.registry.jobs
    if job is None or not job.info.is_service or job.held or job.cancelled:
        return
    down = _numbers_down(state, job)
    reasons = {jobs.instances[name][number].stopping for number in down}
    own = state.jobs.reservations.by_job.get(name)
    is_needed = reasons - {None, StopReason.PREEMPTED} or state.jobs.is_down_in_update(name)
    if down and is_needed and (own is None or own.instances < len(down)):
        _, agents = find_replaceable(state, job, (), 0, takes_offers=False)
        if agents:
            reserve_replacements(state, job, [], agents, now_ms)


def _numbers_down(state: LeaderState, job: JobRecord) -> list[int]:
    """Return the instances that need room for a new attempt, or will shortly."""
    own = state.jobs.reservations.by_job.get(job.info.name)
    replaces = own.replaces if own else {}
    starting = state.jobs.starts.numbers.get(job.info.name, ())
    return [
        number
        for number, each in state.registry.jobs.instances.get(job.info.name, {}).items()
        if number < job.info.count
        and number not in starting
        and (not each.is_running or each.stopping or replaces.get(number) == each.attempt)
    ]


def _count_on(snapshot: Snapshot, agent_id: AgentId) -> int:
    room = snapshot.rooms.get(agent_id)
    return 0 if room is None else count_placeable(snapshot.job, room, snapshot.job.count)

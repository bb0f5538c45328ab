"""Stops instances of a service only if their replacements can start, and keeps the room for them.

Rolling updates, rolling restarts, drains and moves all use this.
"""

from collections import Counter
from collections.abc import Sequence
from itertools import islice
from typing import Final, NamedTuple, Protocol

from trimast.master.leader.effects import LeaderEffect, propose
from trimast.master.leader.frameworks.offers import rescind
from trimast.master.leader.interfaces import OfferContext, Proposer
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
from trimast.master.leader.jobs.interfaces import Cluster, PlanContext
from trimast.master.leader.jobs.memory.reservations import Purpose, Reservation
from trimast.master.leader.jobs.needed_offers import find_needed_offers
from trimast.master.leader.jobs.placement import Placer, find_home
from trimast.master.registry.jobs.records import JobRecord, StopReason
from trimast.master.registry.jobs.reports import StopInstances
from trimast.master.registry.jobs.surges import SurgeInstances, SurgeStep, outgoing_task
from trimast.master.registry.state import RegistryState
from trimast.model.framework import Offer
from trimast.model.ids import AgentId, JobName
from trimast.model.ports import PortPicker

TRIED_MAX: Final = 50
"""The most instances without room for a replacement to examine in one call."""


class ReplacementContext(PlanContext, OfferContext, Proposer, Protocol):
    """The parts that find room for replacements, take it from offers, and propose the stops."""


class ReplacementPlan(NamedTuple):
    """The instances to stop, the agents for all pending replacements, and the offers to rescind."""

    numbers: list[int]
    agents: Counter[AgentId]
    offers: list[Offer]


class _Option(NamedTuple):
    """Some instances to replace, either by a surge or by stopping them first."""

    numbers: Sequence[int]
    surges: bool


def replace_instances(
    state: ReplacementContext,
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
    offer_choices = [False]
    if state.ledger.open_offers:
        offer_choices.append(True)
    for candidates, surges in _list_options(state.registry, job, numbers):
        if not candidates:
            continue
        for takes_offers in offer_choices:
            chosen, agents, offers = find_replaceable(
                state, job, candidates, limit, takes_offers=takes_offers, surges=surges
            )
            if not chosen:
                continue
            # The room is reserved before anything is freed, so that no other job takes it.
            reserve_replacements(state, job, chosen, agents, now_ms)
            effects = rescind(state, offers, now_ms)
            command: SurgeInstances | StopInstances
            if surges:
                command = SurgeInstances(name, tuple(chosen), SurgeStep.BEGIN, reason)
            else:
                command = StopInstances(name, tuple(chosen), reason)
            effects.append(propose(state, command, now_ms))
            return chosen, effects
    return [], []


def _list_options(registry: RegistryState, job: JobRecord, numbers: Sequence[int]) -> list[_Option]:
    """Return the ways to replace instances, those that cost the least availability first."""
    if not job.info.policy.update.surges:
        return [_Option(numbers, surges=False)]
    name = job.info.name
    healthy: list[int] = []
    dispensable: list[int] = []
    for number in numbers:
        outgoing = outgoing_task(registry, name, number)
        if outgoing is not None:
            # The outgoing attempt serves until it is killed. After that, the surge must end first.
            if outgoing.kill is None:
                dispensable.append(number)
        elif is_instance_up(registry, name, number):
            healthy.append(number)
        else:
            dispensable.append(number)
    return [
        _Option(dispensable, surges=False),
        _Option(healthy, surges=True),
        _Option(healthy, surges=False),
    ]


def find_replaceable(
    cluster: Cluster,
    job: JobRecord,
    numbers: Sequence[int],
    limit: int,
    *,
    takes_offers: bool,
    surges: bool = False,
) -> ReplacementPlan:
    """Return the instances that may be stopped, and what their replacements need.

    Args:
        surges: The instances keep running, so their replacements need room beside them.
    """
    info = job.info
    registry = cluster.registry
    instances = registry.jobs.instances.get(info.name, {})
    # Instances that are down already have the first claim on any room.
    pending = {number: None for number in _numbers_down(cluster, job) if number not in numbers}
    if info.policy.is_gang:
        # Stopping one instance stops the whole gang, so all others count as down.
        pending = dict.fromkeys(number for number in instances if number not in numbers[:1])
        numbers = numbers[:1]
        limit = 1
    snapshot = Snapshot(cluster, info, eligible_agents(cluster, info))
    if info.policy.is_gang:
        for room in snapshot.rooms.values():
            room.is_failing = False  # A gang uses failing agents as a last resort.
    offers: list[Offer] = []
    if takes_offers:
        offers = _assume_offers_rescinded(snapshot)
    for number in pending:
        if instances[number].is_running:
            snapshot.release(registry.task_of_instance(info.name, number))
    chosen: list[int] = []
    fitting = sum(count_placeable(info, room, info.count) for room in snapshot.rooms.values())
    # The choice is greedy. It misses instances that make room only if they stop together.
    for position, number in enumerate(numbers):
        rejected = position - len(chosen)
        if len(chosen) == limit or rejected == TRIED_MAX:
            break
        task = registry.task_of_instance(info.name, number)
        trial = snapshot.copy(task.agent_id)
        if not surges:
            trial.release(task)
        # A stop changes only one agent, so the others need not be counted again.
        gained = _count_on(trial, task.agent_id) - _count_on(snapshot, task.agent_id)
        wanted = info.count if info.policy.is_gang else len(pending) + len(chosen) + 1
        if fitting + gained >= wanted and assess_limits(trial, wanted).instances == wanted:
            snapshot = trial
            fitting += gained
            chosen.append(number)
    wanted = info.count if info.policy.is_gang else len(pending) + len(chosen)
    count = assess(snapshot, wanted).instances
    placer = Placer(info, snapshot.rooms.values(), PortPicker())
    # A start prefers the agent with the data, so the reservation must prefer it too.
    homes = filter(
        None, (find_home(cluster.registry, info, number) for number in (*pending, *chosen))
    )
    agents = Counter(islice(filter(placer.place_on, homes), count))
    agents.update(placer.place(count - agents.total()))
    return ReplacementPlan(chosen, agents, find_needed_offers(snapshot, offers, agents))


def _assume_offers_rescinded(snapshot: Snapshot) -> list[Offer]:
    """Free and return all open offers. Even those of unsuitable agents may hold the quota."""
    offers = [opened.offer for opened in snapshot.cluster.ledger.open_offers.values()]
    for offer in offers:
        snapshot.rescind(offer)
    return offers


def can_move(cluster: Cluster, job: JobRecord, number: int) -> bool:
    """Return whether another agent can take a running instance: at once for a service."""
    info = job.info
    task = cluster.registry.task_of_instance(job.info.name, number)
    others = [agent_id for agent_id in eligible_agents(cluster, info) if agent_id != task.agent_id]
    snapshot = Snapshot(cluster, info, others)
    if info.policy.is_gang:
        has_room = bool(others)
    elif info.policy.is_service:
        _assume_offers_rescinded(snapshot)
        snapshot.release(task)
        has_room = assess(snapshot, 1).instances > 0
    else:
        # A batch instance can wait, so a busy agent is good enough.
        reasons = {unschedulable_reason(info, room) for room in snapshot.rooms.values()}
        has_room = bool(reasons - {UnschedulableReason.MAX_PER_AGENT})
    if not has_room:
        return False
    if not info.policy.is_service:
        return True
    # Instances of the service that are down already may need the same room.
    plan = find_replaceable(cluster, job, [number], 1, takes_offers=True)
    return bool(plan.numbers)


def reserve_replacements(
    cluster: Cluster, job: JobRecord, numbers: list[int], agents: Counter[AgentId], now_ms: int
) -> None:
    """Reserve what `find_replaceable` has found, so that no other job takes it in between."""
    info = job.info
    instances = cluster.registry.jobs.instances[job.info.name]
    # This replaces the job's earlier reservation, so it must cover those instances too.
    if info.policy.is_gang:
        stopped = list(instances)
    else:
        stopped = [*_numbers_down(cluster, job), *numbers]
    reservation = Reservation(
        purpose=Purpose.REPLACEMENT,
        role=info.policy.role,
        per_instance=info.run.template.resources.amounts,
        instances=agents.total(),
        agents=agents,
        made_ms=now_ms,
        replaces={number: instances[number].attempt for number in stopped},
    )
    cluster.jobs.reservations.put(info.name, reservation)


def keep_room_for_replacements(state: PlanContext, name: JobName, now_ms: int) -> None:
    """Reserve room for the instances of a service that are stopping, or down during an update.

    They lack a reservation after a move, a failover, a failed new version or a change of the job.
    """
    job = state.registry.jobs.records.get(name)
    jobs = state.registry.jobs
    if job is None or not job.info.policy.is_service or job.held or job.cancelled:
        return
    down = _numbers_down(state, job)
    reasons = {jobs.instances[name][number].stopping for number in down}
    reservation = state.jobs.reservations.by_job.get(name)
    # The room of a preempted instance belongs to the job that preempted it.
    is_needed = reasons - {None, StopReason.PREEMPTED} or state.jobs.is_down_in_update(name)
    if down and is_needed and (reservation is None or reservation.instances < len(down)):
        agents = find_replaceable(state, job, (), 0, takes_offers=False).agents
        if agents:
            reserve_replacements(state, job, [], agents, now_ms)


def _numbers_down(cluster: Cluster, job: JobRecord) -> list[int]:
    """Return the instances that need room for a new attempt, or will shortly."""
    name = job.info.name
    reservation = cluster.jobs.reservations.by_job.get(name)
    replaces = reservation.replaces if reservation else {}
    starting = cluster.jobs.starts.numbers.get(name, ())
    down: list[int] = []
    for number, instance in cluster.registry.jobs.instances.get(name, {}).items():
        if number >= job.info.count or number in starting:
            continue
        # Until the stop is committed, only the reservation knows of it.
        is_stop_proposed = replaces.get(number) == instance.attempt
        if not instance.is_running or instance.stopping or is_stop_proposed:
            down.append(number)
    return down


def _count_on(snapshot: Snapshot, agent_id: AgentId) -> int:
    room = snapshot.rooms.get(agent_id)
    if room is None:
        return 0
    return count_placeable(snapshot.job, room, snapshot.job.count)

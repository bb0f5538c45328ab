"""Divides free resources among frameworks and the jobs of each role, in the order of fair share."""

from functools import partial
from typing import Final

from trimast.master.leader.allocator.allocator import RESPONSE_WAIT_MS, is_worth_offering
from trimast.master.leader.allocator.ledger import holder_of
from trimast.master.leader.allocator.pacer import Prospect
from trimast.master.leader.effects import LeaderEffect, propose
from trimast.master.leader.frameworks.idle_executors import forget_unexpected, sum_withheld
from trimast.master.leader.frameworks.offers import open_offer, send_offers
from trimast.master.leader.periodic import PeriodicTask
from trimast.master.leader.scheduler.queue_updates import wake_for_changes
from trimast.master.leader.scheduler.turns import CHECKS_MAX, take_turn
from trimast.master.leader.scheduler.volume_pins import keep_room_on
from trimast.master.leader.state import LeaderState
from trimast.master.leader.usable_resources import usable_free, usable_loads
from trimast.master.registry.records import Participant
from trimast.model.framework import Offer
from trimast.model.gpu_shares import NO_SLOT, take
from trimast.model.ids import AgentId
from trimast.model.resources import Resources, total_of

OFFERS_MAX: Final = 300
"""The approximate limit of offers made in one event loop iteration."""


def allocate(state: LeaderState, now_ms: int) -> list[LeaderEffect]:
    """Make offers and start instances, as much as fits into one event loop iteration."""
    if not state.jobs.inheritance.allows_starts:
        return []  # `resume_jobs` requests the next allocation.
    allocator = state.allocator
    pacer = state.allocator.pacer
    state.allocator.last_run_ms = now_ms
    state.allocator.runs += 1
    wake_for_changes(state.jobs, now_ms)
    pacer.refill(now_ms)
    allocator.reconsider(pacer.sweep(partial(_inspect, state, now_ms), OFFERS_MAX))
    if allocator.postponed:
        allocator.resume_postponed(now_ms)
    if state.frameworks.idle_executors:
        forget_unexpected(state.frameworks)
    effects: list[LeaderEffect] = []
    offers: list[Offer] = []
    checks = 0
    for step in allocator.allocate(
        partial(offerable, state),
        now_ms,
        checks_max=OFFERS_MAX,
        passed_on=lambda agent_id: state.ledger.accounts[agent_id].passed_by,
        has_recent_offer=partial(_has_recent_offer, state, now_ms),
    ):
        if not isinstance(step, Participant):
            offers.append(open_offer(state.frameworks, step, now_ms))
            continue
        turn = take_turn(state.jobs, step.role, CHECKS_MAX - checks, now_ms)
        if turn.start is not None:
            effects.append(propose(state, turn.start, now_ms))
        checks += turn.checks
        if checks >= CHECKS_MAX:
            break
    if allocator.candidates or allocator.jobs or pacer.can_sweep:
        state.schedule_by(PeriodicTask.MAKE_OFFERS, now_ms, now_ms)
    elif (refill_ms := pacer.next_refill_ms) is not None:
        state.schedule_by(PeriodicTask.MAKE_OFFERS, refill_ms, now_ms)
    if allocator.postponed:
        earliest_ms = next(iter(allocator.postponed.values()))
        state.schedule_by(PeriodicTask.MAKE_OFFERS, earliest_ms, now_ms)
    return send_offers(state.frameworks, offers) + effects


def _has_recent_offer(
    state: LeaderState, now_ms: int, taker: Participant, agent_id: AgentId
) -> bool:
    return any(
        now_ms < opened.made_ms + RESPONSE_WAIT_MS and holder_of(opened.offer) == taker
        for opened in state.ledger.opened_on(agent_id)
    )


def _inspect(state: LeaderState, now_ms: int, taker: Participant, agent_id: AgentId) -> Prospect:
    """Return whether the agent has resources for the taker, now or once others decline them."""
    unused = usable_free(state, agent_id)
    offers = state.ledger.offers_of(agent_id)
    if not offers and not is_worth_offering(unused):
        return Prospect.FULL
    if not state.allocator.admits(taker, agent_id):
        return Prospect.UNWANTED
    unused += total_of(offer.resources for offer in offers if holder_of(offer) != taker)
    seen = state.allocator.select_offerable(taker, agent_id, unused)
    if is_worth_offering(seen) and state.allocator.filters.allows(taker, agent_id, seen, now_ms):
        return Prospect.WANTED
    return Prospect.UNWANTED


def offerable(state: LeaderState, agent_id: AgentId) -> Resources:
    """Return the usable free resources that are not kept for a job or an idle executor."""
    free = usable_free(state, agent_id)
    if agent_id in state.frameworks.idle_executors:
        free -= free.common(sum_withheld(state.frameworks, agent_id))
    reservations = state.jobs.reservations
    if agent_id not in state.registry.volumes and agent_id not in reservations.by_agent:
        return free
    loads = usable_loads(state, agent_id)
    for kept in (*keep_room_on(state.jobs, agent_id), *reservations.on(agent_id)):
        free, loads = take(kept, NO_SLOT, free, loads)
    return free

"""Divides free resources among frameworks and the jobs of each role, in the order of fair share."""

from functools import partial
from typing import Final

from master.leader.agents.usable_resources import offerable
from master.leader.effects import LeaderEffect
from master.leader.frameworks.offers import open_offer, send_offers
from master.leader.jobs.queue_updates import wake_for_changes
from master.leader.jobs.starts import CHECKS_MAX, take_turn
from master.leader.periodic import PeriodicTask
from master.leader.state import LeaderState
from master.registry.records import Participant
from trimast.model.framework import Offer

OFFERS_MAX: Final = 300
"""The approximate limit of offers made in one event loop iteration."""


def allocate(state: LeaderState, now_ms: int) -> list[LeaderEffect]:
    """Make offers and start instances, as much as fits into one event loop iteration."""
    allocator = state.allocator
    if now_ms >= state.next_round_ms:
        allocator.begin_round()
        state.round_began_ms, state.offers_in_round = now_ms, 0
    state.last_offers_ms = now_ms
    state.allocation_runs += 1
    wake_for_changes(state, now_ms)
    effects: list[LeaderEffect] = []
    offers: list[Offer] = []
    checks = 0
    for step in allocator.allocate(
        partial(offerable, state),
        now_ms,
        checks_max=OFFERS_MAX,
        passed_on=lambda agent_id: state.ledger.accounts[agent_id].passed_by,
    ):
        if not isinstance(step, Participant):
            offers.append(open_offer(state, step, now_ms))
            continue
        started, spent = take_turn(state, step.role, CHECKS_MAX - checks, now_ms)
        effects += started
        checks += spent
        if checks >= CHECKS_MAX:
            break
    state.offers_in_round += len(offers)
    if allocator.candidates or allocator.jobs:
        state.schedule_by(PeriodicTask.MAKE_OFFERS, now_ms, now_ms)
    elif allocator.declined:
        state.schedule_by(PeriodicTask.MAKE_OFFERS, state.next_round_ms, now_ms)
    return send_offers(state, offers) + effects

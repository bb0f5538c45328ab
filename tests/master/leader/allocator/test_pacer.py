"""Offers cost credit, and a sweep catches up on the agents that were missed without it."""

import pytest

from trimast.master.leader.allocator.pacer import (
    BURST,
    EARNED_PER_OFFER,
    OFFERS_PER_SECOND,
    REFILL_MS,
    REVIVED_OFFERS_PER_SECOND,
    OfferPacer,
    Prospect,
)
from trimast.master.registry.records import Participant
from trimast.model.ids import AgentId, FrameworkId

TAKER = Participant(FrameworkId("f1"), "*")
AGENTS = [AgentId(name) for name in ("a1", "a2", "a3")]
INITIAL_CREDIT = BURST // 2


def a_pacer() -> OfferPacer:
    pacer = OfferPacer()
    pacer.add(TAKER)
    pacer.refill(0)
    for agent_id in AGENTS:
        pacer.note_examined(agent_id)
    return pacer


def spend_all(pacer: OfferPacer) -> int:
    """Return the number of offers that the credit has paid for."""
    without_ticket = AgentId("other")
    for offers in range(BURST):
        if not pacer.allows(TAKER, without_ticket):
            return offers
        pacer.charge(TAKER, without_ticket)
    raise AssertionError("the credit does not run out")


def sweep_lap(pacer: OfferPacer, prospect: Prospect = Prospect.WANTED) -> list[AgentId]:
    pacer.begin_sweep(TAKER)
    return pacer.sweep(lambda *_: prospect, checks_max=100)


def test_a_refill_is_due_once_the_credit_is_spent() -> None:
    assert a_pacer().next_refill_ms is None
    pacer = a_pacer()
    assert spend_all(pacer) == INITIAL_CREDIT
    assert pacer.next_refill_ms == REFILL_MS


def test_used_offers_earn_credit_at_once() -> None:
    pacer = a_pacer()
    spend_all(pacer)
    pacer.reward(TAKER, offers=2)
    assert spend_all(pacer) == 2 * EARNED_PER_OFFER


@pytest.mark.parametrize(
    ("is_revived", "is_sweeping", "rate"),
    [
        (False, True, OFFERS_PER_SECOND),
        (True, False, OFFERS_PER_SECOND),
        (True, True, REVIVED_OFFERS_PER_SECOND),
    ],
)
def test_credit_accrues_faster_only_in_the_sweep_after_a_revive(
    is_revived: bool, is_sweeping: bool, rate: int
) -> None:
    pacer = a_pacer()
    spend_all(pacer)
    if is_revived:
        pacer.revive(TAKER)
    if is_sweeping:
        pacer.begin_sweep(TAKER)
    pacer.refill(REFILL_MS - 1)
    assert spend_all(pacer) == 0
    pacer.refill(REFILL_MS)
    assert spend_all(pacer) == rate * REFILL_MS // 1_000


def test_a_removed_participant_needs_neither_sweep_nor_refill() -> None:
    pacer = a_pacer()
    pacer.begin_sweep(TAKER)
    pacer.remove(TAKER)
    assert not pacer.can_sweep
    assert pacer.next_refill_ms is None


def test_a_sweep_pays_once_for_each_wanted_agent() -> None:
    pacer = a_pacer()
    assert sweep_lap(pacer, Prospect.UNWANTED) == []
    assert sweep_lap(pacer) == AGENTS
    assert sweep_lap(pacer) == []
    assert spend_all(pacer) == INITIAL_CREDIT - len(AGENTS)


def test_later_sweeps_skip_agents_that_were_full() -> None:
    pacer = a_pacer()
    assert sweep_lap(pacer, Prospect.FULL) == []
    assert sweep_lap(pacer) == []


def test_a_sweep_that_finds_nothing_pauses_until_the_refill(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("trimast.master.leader.allocator.pacer.MISSES_PER_REFILL", 2)
    pacer = a_pacer()
    sweep_lap(pacer, Prospect.UNWANTED)
    assert pacer.next_refill_ms == REFILL_MS
    pacer.refill(REFILL_MS)
    assert pacer.sweep(lambda *_: Prospect.WANTED, checks_max=100) == AGENTS[2:]

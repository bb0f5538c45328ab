"""The parts of an agent's resources always add up to its total."""

from collections.abc import Callable

import pytest
from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, invariant, precondition, rule

from trimast.master.leader.allocator.ledger import OfferLedger, signed_offer_id, was_offered
from trimast.master.registry.records import Account, Participant
from trimast.model.framework import Offer
from trimast.model.ids import AgentId, FrameworkId, OfferId
from trimast.model.jobs.info import JOBS
from trimast.model.resources import NOTHING, Resources, total_of

AGENT, FRAMEWORK = AgentId("a1"), FrameworkId("f1")
HOLDER = Participant(FRAMEWORK, "*")
TOTAL = Resources.of({"cpus": 4_000, "mem": 8_000_000}, {"ports": [(1, 10)]})
PART = Resources.of({"cpus": 500, "mem": 1_000_000})


def an_offer(number: int, resources: Resources) -> Offer:
    return Offer(OfferId(f"o{number}"), FRAMEWORK, AGENT, resources)


def a_ledger() -> OfferLedger:
    ledger = OfferLedger()
    ledger.add_agent(AGENT, TOTAL)
    return ledger


def test_resources_return_to_free_after_a_task() -> None:
    ledger = a_ledger()
    ledger.open(an_offer(1, TOTAL), made_ms=0, expires_ms=5)
    assert ledger.held_by_framework(FRAMEWORK) == TOTAL.amounts
    ledger.close(OfferId("o1"))
    ledger.promise(AGENT, HOLDER, PART)
    ledger.commit_promise(AGENT, PART)
    assert ledger.accounts[AGENT].used == PART
    ledger.release(AGENT, Account(HOLDER), PART)
    assert ledger.accounts[AGENT].free == TOTAL
    assert ledger.held_by_framework(FRAMEWORK) == NOTHING


def test_agents_can_have_the_same_port_numbers() -> None:
    """Returning both offers once stopped the leader."""
    ledger = a_ledger()
    ledger.add_agent(AgentId("a2"), TOTAL)
    ledger.open(an_offer(1, TOTAL), made_ms=0, expires_ms=5)
    ledger.open(Offer(OfferId("o2"), FRAMEWORK, AgentId("a2"), TOTAL), made_ms=0, expires_ms=5)
    assert ledger.held_by_framework(FRAMEWORK) == TOTAL.amounts + TOTAL.amounts
    ledger.close(OfferId("o1"))
    ledger.close(OfferId("o2"))
    assert ledger.held_by_framework(FRAMEWORK) == NOTHING
    assert all(account.free == TOTAL for account in ledger.accounts.values())


def test_a_task_can_hold_only_ports() -> None:
    ledger = a_ledger()
    ports = Resources.of({}, {"ports": [(3, 4)]})
    ledger.promise(AGENT, HOLDER, ports)
    ledger.commit_promise(AGENT, ports)
    ledger.release(AGENT, Account(HOLDER), ports)
    assert ledger.accounts[AGENT].free == TOTAL


def test_more_than_is_free_cannot_be_offered() -> None:
    ledger = a_ledger()
    ledger.promise(AGENT, HOLDER, PART)
    with pytest.raises(AssertionError):
        ledger.open(an_offer(1, TOTAL), made_ms=0, expires_ms=5)


def test_an_agent_in_use_cannot_be_removed() -> None:
    ledger = a_ledger()
    ledger.promise(AGENT, HOLDER, PART)
    with pytest.raises(AssertionError, match="still in use"):
        ledger.remove_agent(AGENT)
    ledger.cancel_promise(AGENT, HOLDER, PART)
    ledger.remove_agent(AGENT)
    assert ledger.accounts == {}


class AnyMoves(RuleBasedStateMachine):
    def __init__(self) -> None:
        super().__init__()
        self.ledger = a_ledger()
        self.number = 0
        self.promised: list[Resources] = []
        self.used: list[Resources] = []

    @property
    def free(self) -> Resources:
        return self.ledger.accounts[AGENT].free

    @rule(milli=st.integers(1, 1_000))
    def offer_some(self, milli: int) -> None:
        wanted = Resources.of({"cpus": milli})
        if self.free.covers(wanted):
            self.number += 1
            self.ledger.open(an_offer(self.number, wanted), made_ms=0, expires_ms=1)

    @precondition(lambda self: self.ledger.open_offers)
    @rule()
    def close_one(self) -> None:
        self.ledger.close(next(iter(self.ledger.open_offers)))

    @rule(milli=st.integers(1, 1_000))
    def promise_some(self, milli: int) -> None:
        wanted = Resources.of({"cpus": milli})
        if self.free.covers(wanted):
            self.ledger.promise(AGENT, HOLDER, wanted)
            self.promised.append(wanted)

    @precondition(lambda self: self.promised)
    @rule(kept=st.booleans())
    def decide_one(self, kept: bool) -> None:
        resources = self.promised.pop()
        if kept:
            self.ledger.commit_promise(AGENT, resources)
            self.used.append(resources)
        else:
            self.ledger.cancel_promise(AGENT, HOLDER, resources)

    @precondition(lambda self: self.used)
    @rule()
    def finish_one(self) -> None:
        self.ledger.release(AGENT, Account(HOLDER), self.used.pop())

    @invariant()
    def sums_balance(self) -> None:
        self.ledger.accounts[AGENT].assert_balanced()
        offered = total_of(o.offer.resources for o in self.ledger.open_offers.values())
        held = offered + total_of(self.promised) + total_of(self.used)
        assert self.ledger.held_by_framework(FRAMEWORK) == held


TestAnyMoves = AnyMoves.TestCase
TestAnyMoves.settings = settings(max_examples=40, stateful_step_count=30, deadline=None)


F, A, SECRET = Participant(FrameworkId("f"), "*"), AgentId("a"), b"secret"
OFFER = signed_offer_id("c-1-O7", F, A, SECRET)


def test_an_offer_is_known_after_a_rotation_of_the_secret() -> None:
    assert was_offered(OFFER, F, A, [b"next", SECRET])


def test_an_offer_of_others_is_not_known() -> None:
    assert not was_offered(OFFER, Participant(FrameworkId("g"), "*"), A, [SECRET])
    assert not was_offered(OFFER, Participant(FrameworkId("f"), "eng"), A, [SECRET])
    assert not was_offered(OFFER, F, AgentId("b"), [SECRET])
    assert not was_offered(OFFER, F, A, [b"other"])
    for text in ("", "-", "c-1-O8" + OFFER[6:], "\udce9"):
        assert not was_offered(OfferId(text), F, A, [SECRET])


OTHER = Participant(FrameworkId("f2"), "*")


def pass_on(
    ledger: OfferLedger, holder: Participant, resources: Resources = PART
) -> list[Participant]:
    """Make an offer that is not used, and return all who have passed on the agent."""
    offer = Offer(OfferId("unused"), holder.framework_id, AGENT, resources)
    ledger.open(offer, made_ms=0, expires_ms=5)
    ledger.close(offer.offer_id)
    return list(ledger.accounts[AGENT].passed_by)


def test_a_new_round_begins_when_a_framework_is_offered_the_same_again() -> None:
    ledger = a_ledger()
    pass_on(ledger, HOLDER)
    pass_on(ledger, OTHER)
    assert pass_on(ledger, HOLDER, TOTAL) == [HOLDER, OTHER]
    assert pass_on(ledger, HOLDER, TOTAL) == [HOLDER]


def test_an_agent_remembers_a_limited_number_of_passes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("trimast.master.leader.allocator.ledger.PASSED_MAX", 1)
    ledger = a_ledger()
    pass_on(ledger, HOLDER)
    assert pass_on(ledger, OTHER) == [OTHER]


@pytest.mark.parametrize(("launcher", "passed"), [(HOLDER, [OTHER]), (Participant(JOBS, "*"), [])])
def test_a_launch_undoes_the_pass_of_its_framework_and_a_job_undoes_all(
    launcher: Participant, passed: list[Participant]
) -> None:
    ledger = a_ledger()
    pass_on(ledger, HOLDER)
    pass_on(ledger, OTHER)
    ledger.promise(AGENT, launcher, PART)
    assert list(ledger.accounts[AGENT].passed_by) == passed


def test_idle_reservations_follow_the_free_resources() -> None:
    reserved = Resources.of({"cpus(db)": 1_000})
    ledger = OfferLedger()
    ledger.add_agent(AGENT, reserved)
    assert ledger.idle == {"db": reserved.amounts}
    ledger.promise(AGENT, HOLDER, reserved)
    assert ledger.idle == {}
    ledger.cancel_promise(AGENT, HOLDER, reserved)
    assert ledger.held == {}
    ledger.set_total(AGENT, reserved + reserved)
    assert ledger.idle == {"db": Resources.of({"cpus": 2_000})}
    ledger.remove_agent(AGENT)
    assert ledger.idle == {}


def a_ledger_with_two_tasks() -> OfferLedger:
    ledger = a_ledger()
    for holder in (HOLDER, OTHER):
        ledger.promise(AGENT, holder, PART)
        ledger.commit_promise(AGENT, PART)
    return ledger


def test_what_a_shrunk_agent_has_lost_does_not_become_free() -> None:
    ledger = a_ledger_with_two_tasks()
    ledger.set_total(AGENT, PART)
    ledger.release(AGENT, Account(HOLDER), PART)
    assert ledger.accounts[AGENT].free == NOTHING


def test_lost_tasks_count_for_no_share_until_their_agent_returns() -> None:
    ledger = a_ledger_with_two_tasks()
    ledger.set_lost(AGENT, {Account(HOLDER): PART})
    ledger.release(AGENT, Account(OTHER), PART)
    assert ledger.held == {}
    ledger.set_lost(AGENT, {})
    assert ledger.held_by(HOLDER) == PART


MOVES: dict[str, Callable[[OfferLedger], object]] = {
    "open": lambda ledger: ledger.open(an_offer(2, PART), made_ms=0, expires_ms=5),
    "close": lambda ledger: ledger.close(OfferId("o1")),
    "promise": lambda ledger: ledger.promise(AGENT, HOLDER, PART),
    "commit": lambda ledger: ledger.commit_promise(AGENT, PART),
    "cancel": lambda ledger: ledger.cancel_promise(AGENT, HOLDER, PART),
    "convert": lambda ledger: ledger.convert(AGENT, PART, PART),
    "release": lambda ledger: ledger.release(AGENT, Account(HOLDER), PART),
}


@pytest.mark.parametrize("move", MOVES)
def test_an_unbalanced_account_stops_the_leader_at_its_next_change(move: str) -> None:
    ledger = a_ledger_with_two_tasks()
    ledger.open(an_offer(1, PART), made_ms=0, expires_ms=5)
    ledger.promise(AGENT, HOLDER, PART)
    ledger.accounts[AGENT].free += PART
    with pytest.raises(AssertionError):
        MOVES[move](ledger)

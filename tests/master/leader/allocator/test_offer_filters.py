"""Offer filters: declined resources are not offered again for a while."""

from trimast.master.leader.allocator.allocator import OfferFilters
from trimast.master.registry.records import Participant
from trimast.model.ids import AgentId, FrameworkId
from trimast.model.resources import Resources

A1, F1 = AgentId("a1"), Participant(FrameworkId("f1"), "*")
SOME = Resources.of({"cpus": 1_000})
MORE = Resources.of({"cpus": 2_000})


def test_a_filter_blocks_offers_of_no_more_than_was_declined() -> None:
    filters = OfferFilters()
    filters.add(F1, A1, SOME, until_ms=50)
    assert not filters.allows(F1, A1, SOME, now_ms=49)
    assert filters.allows(F1, A1, MORE, now_ms=49)
    assert filters.allows(F1, A1, SOME, now_ms=50)
    assert filters.allows(F1, AgentId("a2"), SOME, now_ms=0)


def test_expired_filters_are_dropped_and_their_agents_returned() -> None:
    filters = OfferFilters()
    filters.add(F1, A1, SOME, until_ms=50)
    assert filters.drop_expired(49) == []
    assert filters.drop_expired(50) == [A1]
    assert len(filters) == 0


def test_a_later_filter_replaces_an_earlier_one() -> None:
    filters = OfferFilters()
    filters.add(F1, A1, SOME, until_ms=50)
    filters.add(F1, A1, SOME, until_ms=90)
    assert filters.drop_expired(60) == []
    assert not filters.allows(F1, A1, SOME, now_ms=60)
    assert filters.drop_expired(90) == [A1]


def test_clearing_drops_earlier_filters_only() -> None:
    filters = OfferFilters()
    filters.add(F1, A1, SOME, until_ms=50)
    filters.clear(F1)
    assert filters.allows(F1, A1, SOME, now_ms=0)
    filters.add(F1, A1, SOME, until_ms=50)
    assert not filters.allows(F1, A1, SOME, now_ms=0)


def test_declining_the_same_agent_repeatedly_takes_no_more_memory() -> None:
    filters = OfferFilters()
    for day in range(100):
        filters.clear(F1)
        filters.add(F1, A1, SOME, until_ms=1_000 + day)
    assert len(filters._expiries[F1]) == 1
    assert filters.drop_expired(1_098) == []
    assert filters.drop_expired(1_099) == [A1]


def test_a_shortened_filter_expires_at_the_earlier_time() -> None:
    filters = OfferFilters()
    for until_ms in (90, 50, 50):
        filters.add(F1, A1, SOME, until_ms)
    assert len(filters._expiries[F1]) == 2
    assert filters.drop_expired(50) == [A1]


def test_a_participant_is_forgotten_with_its_last_filter() -> None:
    filters = OfferFilters()
    filters.add(F1, A1, SOME, until_ms=50)
    filters.drop_expired(50)
    assert F1.role not in filters.by_role()

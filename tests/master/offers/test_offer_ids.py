"""An offer belongs to one framework and one agent, and every leader can tell."""

from master.offers.offer_ids import signed_offer_id, was_offered
from master.registry.records import Participant
from trimast.model.ids import AgentId, FrameworkId, OfferId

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

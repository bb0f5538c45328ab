"""The leader backs off exponentially from a framework that ignores its offers."""

from tests.harness.leader.led_cluster import FRAMEWORK, FRAMEWORK_INFO, STREAM, LedCluster, a_task
from trimast.master.leader.events import (
    FrameworkDisconnected,
    FrameworkSubscribed,
    OffersDeclined,
    OffersRevived,
)
from trimast.master.leader.frameworks.unanswered_offers import FIRST_WAIT_MS, LONGEST_WAIT_MS
from trimast.master.leader.presence import StreamId
from trimast.master.leader.settings import LeaderSettings
from trimast.model.agent_link import LinkId
from trimast.model.framework import Offer
from trimast.model.ids import AgentId, FrameworkId

OTHER = FrameworkId("f2")
TICK_MS = 1_000


def a_cluster(agents: int = 1) -> LedCluster:
    """With agents that need no pings for an hour."""
    cluster = LedCluster(settings=LeaderSettings(agent_timeout_ms=4_000_000))
    for number in range(1, agents + 1):
        cluster.agent_connects(AgentId(f"a{number}"), link_id=LinkId(number))
    cluster.framework_subscribes()
    return cluster


def wait_for_offer(cluster: LedCluster) -> tuple[Offer, int]:
    """The next offer, and how long it took."""
    began_ms = cluster.now_ms
    while not (offers := cluster.offers_within(100)):
        pass
    return offers[0], cluster.now_ms - began_ms


def test_the_backoff_grows_up_to_a_limit_until_the_framework_responds() -> None:
    cluster = a_cluster()
    offer = cluster.next_offer()
    waits = []
    for _ in range(9):
        offer, waited_ms = wait_for_offer(cluster)
        waits.append((waited_ms - cluster.settings.offer_timeout_ms) // FIRST_WAIT_MS)
    assert waits == [1, 2, 4, 8, 16, 32, 64, *[LONGEST_WAIT_MS // FIRST_WAIT_MS] * 2]
    cluster.feed(OffersDeclined(STREAM, (offer.offer_id,), refuse_ms=0))
    cluster.next_offer(1_100)
    _, waited_ms = wait_for_offer(cluster)
    assert waited_ms < cluster.settings.offer_timeout_ms + FIRST_WAIT_MS + 3 * TICK_MS


def unresponsive_framework(agents: int) -> tuple[LedCluster, list[Offer]]:
    """It has let all offers expire several times, and will wait for minutes."""
    cluster = a_cluster(agents)
    offers: list[Offer] = []
    while len(offers) < 6 * agents:
        offers += cluster.offers_within(100)
    cluster.wait(cluster.settings.offer_timeout_ms + TICK_MS)
    assert not cluster.leader.state.ledger.open_offers
    return cluster, offers[-agents:]


def test_revive_brings_an_unresponsive_framework_one_offer_and_the_rest_after_it_responds() -> None:
    cluster, _ = unresponsive_framework(agents=3)
    for _ in range(5):
        cluster.feed(OffersRevived(STREAM))
        cluster.wait(1_100)
    [opened] = cluster.leader.state.ledger.open_offers.values()
    cluster.accept(a_task(agent_id=opened.offer.agent_id), offers=[opened.offer.offer_id])
    assert len(cluster.offers_within(1_100)) == 3


def test_a_new_connection_does_not_reset_the_backoff() -> None:
    cluster, _ = unresponsive_framework(agents=3)
    cluster.feed(FrameworkDisconnected(STREAM))
    cluster.framework_subscribes(stream_id=StreamId(2))
    assert len(cluster.offers_within(5_000)) == 1


def test_a_late_response_resets_the_backoff() -> None:
    cluster, offers = unresponsive_framework(agents=3)
    cluster.feed(OffersDeclined(STREAM, (offers[0].offer_id,), refuse_ms=60_000))
    assert {offer.agent_id for offer in cluster.offers_within(1_100)} == {
        offer.agent_id for offer in offers[1:]
    }


def test_a_framework_without_resources_does_not_wait_for_unresponsive_ones() -> None:
    cluster = a_cluster()
    for number in range(2, 9):
        cluster.framework_subscribes(FrameworkId(f"f{number}"), stream_id=StreamId(number))
    cluster.framework_subscribes(FrameworkId("last"), stream_id=StreamId(9))
    offers = cluster.offers_within(60_000)
    assert "last" in {offer.framework_id for offer in offers}


def subscribe_unresponsive(cluster: LedCluster, client: str, count: int) -> None:
    for number in range(count):
        framework_id, stream_id = FrameworkId(f"{client}-{number}"), StreamId(100 + number)
        cluster.feed(
            FrameworkSubscribed(
                stream_id, framework_id, FRAMEWORK_INFO, by=client, is_enrolled=True
            )
        )


def test_unresponsive_frameworks_of_a_client_wait_together() -> None:
    cluster = LedCluster()
    cluster.agent_connects()
    subscribe_unresponsive(cluster, "c2", 60)
    cluster.framework_subscribes()
    for most_ms in (7_000, 2_000, 2_000):
        offers = cluster.offers_within(most_ms)
        assert FRAMEWORK in {offer.framework_id for offer in offers}
        cluster.feed(OffersDeclined(STREAM, (offers[-1].offer_id,), refuse_ms=0))


def test_a_client_cannot_pass_an_agent_on_from_one_framework_to_the_next() -> None:
    cluster = LedCluster()
    cluster.agent_connects()
    subscribe_unresponsive(cluster, "c2", 60)
    cluster.framework_subscribes()
    first = cluster.next_offer()
    assert first.framework_id != FRAMEWORK
    stream = cluster.leader.state.frameworks.stream_of[first.framework_id]
    cluster.feed(FrameworkDisconnected(stream.stream_id))
    assert cluster.next_offer().framework_id == FRAMEWORK


def test_a_framework_that_has_answered_does_not_wait_for_others_of_its_client() -> None:
    cluster = LedCluster()
    cluster.agent_connects()
    subscribe_unresponsive(cluster, "c2", 1)
    first = cluster.next_offer()
    cluster.feed(OffersDeclined(StreamId(100), (first.offer_id,), refuse_ms=8_000))
    subscribe_unresponsive(cluster, "c2", 3)  # The first one reconnects.
    takers = [offer.framework_id for offer in cluster.offers_within(60_000)]
    assert takers[0] != first.framework_id
    assert first.framework_id in takers[:2]


def test_a_framework_that_declines_all_the_time_keeps_no_agent_from_others() -> None:
    cluster = a_cluster()
    offer = cluster.next_offer()
    cluster.accept(a_task(agent_id=offer.agent_id), offers=[offer.offer_id], refuse_ms=1_000)
    cluster.framework_subscribes(OTHER, stream_id=StreamId(2))  # It has the smaller share.
    takers = []
    for _ in range(20):
        offer = cluster.next_offer(1_100)
        takers.append(offer.framework_id)
        stream_id = cluster.leader.state.frameworks.stream_of[offer.framework_id].stream_id
        cluster.feed(OffersDeclined(stream_id, (offer.offer_id,), refuse_ms=0))
    assert takers.count(FRAMEWORK) >= 9


def test_an_offer_may_stay_open_for_longer_than_its_users_backoff_is_remembered() -> None:
    timeout_ms = LONGEST_WAIT_MS + 20 * TICK_MS
    settings = LeaderSettings(agent_timeout_ms=4_000_000, offer_timeout_ms=timeout_ms)
    cluster = LedCluster(settings=settings)
    cluster.agent_connects(AgentId("a1"), link_id=LinkId(1))
    subscribe_unresponsive(cluster, "ann", 1)
    cluster.wait(timeout_ms - 10 * TICK_MS)
    cluster.agent_connects(AgentId("a2"), link_id=LinkId(2))
    offer = cluster.next_offer(2 * TICK_MS)
    cluster.wait(timeout_ms + 2 * TICK_MS)
    assert offer.offer_id not in cluster.leader.state.ledger.open_offers

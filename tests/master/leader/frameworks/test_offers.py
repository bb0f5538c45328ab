"""Free resources are offered to the least served framework, for a limited time."""

import pytest
from msgspec.structs import replace

from tests.harness.leader.led_cluster import (
    AGENT,
    AGENT_INFO,
    FRAMEWORK,
    ONE_CORE,
    STREAM,
    TWO_CORES,
    LedCluster,
    a_cluster_with_agent_and_framework,
    a_report,
)
from trimast.master.leader.allocator.allocator import RESPONSE_WAIT_MS
from trimast.master.leader.effects import CountOffers, RescindOffer
from trimast.master.leader.events import OffersDeclined, OffersRevived, OffersSuppressed
from trimast.master.leader.frameworks.offers import withdraw_offers_of_agent
from trimast.master.leader.frameworks.unanswered_offers import FIRST_WAIT_MS
from trimast.master.leader.presence import StreamId
from trimast.model.agent_link import LinkId
from trimast.model.ids import AgentId, FrameworkId, OfferId
from trimast.model.resources import Resources
from trimast.model.task_lifecycle import TaskState

OTHER = FrameworkId("f2")


def test_an_offer_contains_all_free_resources_of_an_agent() -> None:
    cluster = a_cluster_with_agent_and_framework()
    offer = cluster.next_offer()
    assert offer.resources == TWO_CORES
    assert (offer.hostname, offer.http_port, offer.framework_id) == ("host-1", 5051, FRAMEWORK)


def test_resources_are_offered_to_one_framework_at_a_time() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.next_offer()
    cluster.framework_subscribes(OTHER, stream_id=StreamId(2))
    assert cluster.offers_within(1_000) == []


def test_the_framework_with_the_smallest_share_is_offered_first() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task()
    cluster.framework_subscribes(OTHER, stream_id=StreamId(2))
    cluster.agent_connects(AgentId("a2"), link_id=LinkId(2))
    offers = {o.agent_id: o.framework_id for o in cluster.offers_within(30)}
    # OTHER has no tasks, so it is offered the rest of the first agent. Now both hold one core.
    assert offers == {AGENT: OTHER, AgentId("a2"): FRAMEWORK}


def test_declined_resources_are_offered_again_when_the_filter_expires() -> None:
    cluster = a_cluster_with_agent_and_framework()
    offer = cluster.next_offer()
    cluster.feed(OffersDeclined(STREAM, (offer.offer_id,), refuse_ms=5_000))
    assert cluster.offers_within(4_500) == []
    assert len(cluster.offers_within(2_000)) == 1


def test_declined_resources_are_offered_to_other_frameworks() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.framework_subscribes(OTHER, stream_id=StreamId(2))
    offer = cluster.next_offer()
    cluster.feed(OffersDeclined(STREAM, (offer.offer_id,), refuse_ms=60_000))
    assert cluster.next_offer().framework_id == OTHER


def test_more_than_was_declined_is_offered_again() -> None:
    cluster = a_cluster_with_agent_and_framework()
    fence = cluster.running_task()
    offer = cluster.next_offer()
    assert offer.resources == ONE_CORE
    cluster.feed(OffersDeclined(STREAM, (offer.offer_id,), refuse_ms=60_000))
    assert cluster.offers_within(1_000) == []
    cluster.report(a_report(TaskState.FINISHED, 2, fence=fence))
    assert cluster.next_offer().resources == TWO_CORES


def test_suppressed_frameworks_receive_no_offers_until_they_revive_them() -> None:
    cluster = a_cluster_with_agent_and_framework()
    offer = cluster.next_offer()
    cluster.feed(OffersSuppressed(STREAM))
    cluster.feed(OffersDeclined(STREAM, (offer.offer_id,), refuse_ms=0))
    assert cluster.offers_within(20_000) == []
    cluster.feed(OffersRevived(STREAM))
    assert cluster.next_offer().resources == TWO_CORES


def test_an_unanswered_offer_is_rescinded_and_sent_again_later() -> None:
    cluster = a_cluster_with_agent_and_framework()
    offer = cluster.next_offer()
    cluster.leader.state.agents.link_of[offer.agent_id].last_message_ms += 60_000
    effects = cluster.wait(cluster.settings.offer_timeout_ms + 1_500)
    assert RescindOffer(STREAM, offer.offer_id) in effects
    assert not cluster.leader.state.ledger.open_offers
    assert len(cluster.offers_within(FIRST_WAIT_MS)) == 1


def test_very_small_resources_are_not_offered() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.next_offer()
    crumbs = replace(AGENT_INFO, resources=Resources.of({"cpus": 9, "mem": 31_000}))
    cluster.agent_connects(AgentId("a2"), link_id=LinkId(2), info=crumbs)
    assert cluster.offers_within(1_000) == []


def test_resources_of_finished_tasks_are_offered_at_once() -> None:
    cluster = a_cluster_with_agent_and_framework()
    fence = cluster.running_task()
    cluster.next_offer(2 * RESPONSE_WAIT_MS)
    cluster.report(a_report(TaskState.FINISHED, 2, fence=fence))
    assert cluster.next_offer().resources == ONE_CORE


def free_a_core_during_a_recent_offer(cluster: LedCluster) -> OfferId:
    fence = cluster.running_task()
    offer_id = cluster.next_offer().offer_id
    cluster.report(a_report(TaskState.FINISHED, 2, fence=fence))
    assert cluster.offers_within(RESPONSE_WAIT_MS // 2) == []
    return offer_id


def test_freed_resources_are_offered_together_after_the_response_to_a_recent_offer() -> None:
    cluster = a_cluster_with_agent_and_framework()
    offer_id = free_a_core_during_a_recent_offer(cluster)
    cluster.feed(OffersDeclined(STREAM, (offer_id,), refuse_ms=0))
    assert cluster.next_offer().resources == TWO_CORES


def test_a_framework_that_keeps_its_offer_still_gets_freed_resources() -> None:
    cluster = a_cluster_with_agent_and_framework()
    free_a_core_during_a_recent_offer(cluster)
    assert cluster.next_offer(RESPONSE_WAIT_MS).resources == ONE_CORE


def test_a_recent_offer_does_not_delay_a_framework_with_a_smaller_share() -> None:
    cluster = a_cluster_with_agent_and_framework()
    free_a_core_during_a_recent_offer(cluster)
    cluster.framework_subscribes(OTHER, stream_id=StreamId(2))
    assert cluster.next_offer().framework_id == OTHER


def test_only_the_holder_of_an_open_offer_can_decline_it() -> None:
    cluster = a_cluster_with_agent_and_framework()
    offer_ids = (OfferId("unknown"), cluster.next_offer().offer_id)
    cluster.framework_subscribes(OTHER, stream_id=StreamId(2))
    assert cluster.feed(OffersDeclined(StreamId(2), offer_ids, refuse_ms=0)) == []
    assert cluster.feed(OffersDeclined(STREAM, offer_ids, refuse_ms=0)) == [
        CountOffers("declined", 1)
    ]
    assert cluster.leader.state.frameworks.answered == {FRAMEWORK}


@pytest.mark.parametrize("how", ["revive", "fail over"])
def test_a_framework_can_ask_again_for_what_it_has_declined(how: str) -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.feed(OffersDeclined(STREAM, (cluster.next_offer().offer_id,), refuse_ms=60_000))
    if how == "revive":
        cluster.feed(OffersRevived(STREAM))
    else:
        cluster.framework_subscribes(stream_id=StreamId(2))
    assert cluster.next_offer().resources == TWO_CORES


@pytest.mark.parametrize(
    ("hostname", "address"), [("host-1", "10.0.0.1"), ("10.0.0.2", "10.0.0.2")]
)
def test_a_new_agent_is_offered_at_once_with_its_address(hostname: str, address: str) -> None:
    cluster = LedCluster()
    cluster.framework_subscribes()
    cluster.wait(100)
    cluster.agent_connects(info=replace(AGENT_INFO, hostname=hostname))
    cluster.leader.state.agents.link_of[AGENT].ip_address = "10.0.0.1"
    assert cluster.next_offer().ip_address == address


def test_rescinded_offers_are_counted() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.next_offer()
    assert CountOffers("rescinded", 1) in withdraw_offers_of_agent(
        cluster.leader.state.frameworks, AGENT
    )

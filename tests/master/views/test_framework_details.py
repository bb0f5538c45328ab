"""The share, the offers and the filters of one framework."""

from master.leader.events import OffersDeclined
from master.views.framework_details import FrameworkDetails, HeldOffer, framework_details
from tests.master.led_cluster import (
    AGENT,
    FRAMEWORK,
    STREAM,
    LedCluster,
    a_cluster_with_agent_and_framework,
)


def details(cluster: LedCluster) -> FrameworkDetails:
    record = cluster.registry.frameworks[FRAMEWORK]
    return framework_details(cluster.leader.state, record, cluster.now_ms)


def test_tasks_and_offers_count_as_its_share() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task()
    assert details(cluster).share_milli == 500
    cluster.next_offer()
    shown = details(cluster)
    assert (shown.share_milli, shown.offers_count, shown.framework.tasks) == (1000, 1, 1)
    [held] = shown.offers
    timeout_ms = cluster.settings.offer_timeout_ms
    assert (held.agent_id, held.resources) == (AGENT, "cpus:1;mem:512")
    assert timeout_ms - 30 <= held.left_ms <= timeout_ms


def test_filters_have_the_time_left() -> None:
    cluster = a_cluster_with_agent_and_framework()
    offer = cluster.next_offer()
    cluster.feed(OffersDeclined(STREAM, (offer.offer_id,), refuse_ms=5_000))
    cluster.now_ms += 2_000
    shown = details(cluster)
    assert (shown.offers, shown.filters_count) == ([], 1)
    assert shown.filters == [HeldOffer(AGENT, "cpus:2;mem:1024", 3_000)]

"""Explanations why a framework gets no offers."""

from collections import Counter

from tests.harness.leader.led_cluster import (
    AGENT,
    FRAMEWORK,
    STREAM,
    LedCluster,
    a_cluster_with_agent_and_framework,
)
from tests.harness.leader.operator_conversions import ask
from trimast.master.leader.events import (
    CommandRequested,
    FrameworkDisconnected,
    OffersDeclined,
    OffersSuppressed,
)
from trimast.master.registry.cluster.agents import DrainAgent
from trimast.master.registry.records import Drain
from trimast.master.views.frameworks.offer_reasons import reasons, verdicts
from trimast.model.operation import OperationKind
from trimast.model.resources import Resources


def explained(cluster: LedCluster) -> list[str]:
    state, now_ms = cluster.leader.state, cluster.now_ms
    agents = Counter(verdicts(state, FRAMEWORK, now_ms))
    return reasons(state, FRAMEWORK, agents, now_ms)


def test_each_agent_is_counted_with_the_reason() -> None:
    cluster = a_cluster_with_agent_and_framework()
    assert explained(cluster) == [
        "1 of 1 agent: will be offered when the framework is next in line"
    ]
    offer = cluster.next_offer()
    assert explained(cluster) == ["1 of 1 agent: too few free resources for an offer"]
    cluster.feed(OffersDeclined(STREAM, (offer.offer_id,), refuse_ms=5_000))
    [declined] = explained(cluster)
    assert declined.startswith("1 of 1 agent: declined by the framework")
    cluster.feed(CommandRequested(1, DrainAgent(AGENT, Drain(None))))
    [drained] = explained(cluster)
    assert drained.startswith("1 of 1 agent: no new tasks")


def test_an_unresponsive_framework_is_told_so() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.leader.state.agents.link_of[AGENT].last_message_ms += 60_000
    cluster.wait(cluster.settings.offer_timeout_ms + 1_500)
    [unresponsive] = explained(cluster)
    assert unresponsive.startswith("1 of 1 agent: backing off because the framework ignored")


def test_resources_that_are_reserved_for_others_are_not_offered() -> None:
    cluster = a_cluster_with_agent_and_framework()
    ask(cluster, OperationKind.RESERVE, Resources.of({"cpus(db)": 2_000, "mem(db)": 1_024_000}))
    [reserved] = explained(cluster)
    assert reserved.startswith("1 of 1 agent: the free resources are reserved")


def test_a_framework_that_wants_no_offers_is_told_so() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.feed(OffersSuppressed(STREAM))
    assert explained(cluster) == ["It has suppressed offers, and gets none until it revives them."]
    cluster.feed(FrameworkDisconnected(STREAM))
    assert explained(cluster) == [
        "It is not connected, so it gets no offers. Its tasks continue until it is removed in 10 s."
    ]


def test_a_cluster_without_agents_has_no_offers() -> None:
    cluster = LedCluster()
    cluster.framework_subscribes()
    assert explained(cluster) == ["There are no agents."]

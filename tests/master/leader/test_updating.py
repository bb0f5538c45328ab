"""Subscribed frameworks update themselves without a new subscription."""

import pytest
from msgspec.structs import replace

from master.leader.effects import AnswerOperator, LeaderEffect, RescindOffer
from master.leader.events import (
    FrameworkDisconnected,
    FrameworkUpdateRequested,
    OffersRevived,
    TeardownRequested,
)
from master.presence.frameworks import StreamId
from master.registry.outcome import APPLIED
from master.views.offer_reasons import Verdict, reasons, verdicts
from tests.master.led_cluster import (
    FRAMEWORK,
    FRAMEWORK_INFO,
    STREAM,
    LedCluster,
    a_cluster_with_agent_and_framework,
    a_task,
    orders_in,
)
from trimast.model.agent_link import FrameworkChanged
from trimast.model.framework import FrameworkInfo
from trimast.model.ids import TaskId
from trimast.model.refusal import RefusalReason, Refused

REQUEST = 7
RENAMED = replace(FRAMEWORK_INFO, name="renamed", failover_timeout_ms=5_000)


def update(info: FrameworkInfo = RENAMED, *, suppressed: str = "") -> FrameworkUpdateRequested:
    return FrameworkUpdateRequested(STREAM, info, frozenset(suppressed), REQUEST)


def answers_in(effects: list[LeaderEffect]) -> list[AnswerOperator]:
    return [effect for effect in effects if isinstance(effect, AnswerOperator)]


def test_an_update_is_committed_before_it_is_answered() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.holds_log = True
    assert cluster.feed(update()) == []
    assert cluster.release_log() == [AnswerOperator(REQUEST, APPLIED, 0)]
    assert cluster.registry.frameworks[FRAMEWORK].info == RENAMED
    assert cluster.leader.state.frameworks.subscribed(STREAM) is not None


def test_an_updated_framework_is_away_after_it_disconnects() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.feed(update())
    cluster.feed(FrameworkDisconnected(STREAM))
    cluster.wait(6_000)
    assert FRAMEWORK in cluster.registry.completed_frameworks


@pytest.mark.parametrize(
    "info",
    [
        replace(FRAMEWORK_INFO, user="root"),
        replace(FRAMEWORK_INFO, principal="another"),
        replace(FRAMEWORK_INFO, checkpoint=True),
    ],
)
def test_immutable_fields_are_named_in_the_refusal(info: FrameworkInfo) -> None:
    cluster = a_cluster_with_agent_and_framework()
    [answer] = answers_in(cluster.feed(update(info)))
    assert isinstance(answer.outcome, Refused)
    assert "Updating 'FrameworkInfo." in answer.outcome.detail
    assert cluster.registry.frameworks[FRAMEWORK].info == FRAMEWORK_INFO


def test_offers_for_a_removed_role_are_rescinded() -> None:
    cluster = a_cluster_with_agent_and_framework()
    offer = cluster.next_offer()
    assert not any(isinstance(e, RescindOffer) for e in cluster.feed(update()))
    effects = cluster.feed(update(replace(RENAMED, roles=("web",))))
    assert RescindOffer(STREAM, offer.offer_id) in effects
    assert cluster.next_offer().role == "web"


def test_an_update_can_suppress_offers() -> None:
    cluster = LedCluster()
    cluster.framework_subscribes()
    cluster.feed(update(suppressed="*"))
    cluster.agent_connects()
    assert cluster.offers_within(1_000) == []
    cluster.feed(update())
    assert len(cluster.offers_within(1_000)) == 1


def test_suppress_and_revive_ignore_foreign_roles() -> None:
    cluster = LedCluster()
    cluster.framework_subscribes()
    cluster.feed(update(suppressed="*"))
    cluster.agent_connects()
    cluster.feed(OffersRevived(STREAM, ("none of its own",)))
    assert cluster.offers_within(1_000) == []
    cluster.feed(OffersRevived(STREAM, ("*",)))
    assert len(cluster.offers_within(1_000)) == 1


def test_an_update_needs_a_subscription() -> None:
    cluster = LedCluster()
    [answer] = answers_in(cluster.feed(update()))
    assert isinstance(answer.outcome, Refused)
    assert answer.outcome.reason is RefusalReason.FRAMEWORK_UNKNOWN


@pytest.mark.parametrize("how", ["disconnected", "torn down", "failed over"])
def test_pending_updates_are_answered_when_the_stream_ends(how: str) -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.holds_log = True
    if how == "failed over":
        # Its subscription was proposed first.
        cluster.framework_subscribes(stream_id=StreamId(2))
    if how == "torn down":
        cluster.feed(TeardownRequested(STREAM))
    effects = cluster.feed(update())
    if how == "disconnected":
        effects += cluster.feed(FrameworkDisconnected(STREAM))
    effects += cluster.release_log()
    [answer] = answers_in(effects)
    assert isinstance(answer.outcome, Refused)


def test_a_late_update_of_the_former_instance_does_not_affect_the_new_one() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.holds_log = True
    cluster.framework_subscribes(stream_id=StreamId(2))
    cluster.feed(update())
    cluster.release_log()
    cluster.feed(FrameworkDisconnected(StreamId(2)))
    cluster.wait(11_000)
    assert FRAMEWORK in cluster.registry.completed_frameworks


def test_a_framework_without_a_role_gets_no_offers_until_it_names_one() -> None:
    cluster = LedCluster()
    cluster.agent_connects()
    nowhere = replace(FRAMEWORK_INFO, roles=(), capabilities=frozenset({"MULTI_ROLE"}))
    cluster.framework_subscribes(info=nowhere)
    assert cluster.offers_within(10_000) == []
    [why] = reasons(cluster.leader.state, FRAMEWORK, {}, cluster.now_ms)
    assert "no role" in why
    assert set(verdicts(cluster.leader.state, FRAMEWORK, cluster.now_ms)) == {Verdict.CLOSED}
    cluster.feed(update(replace(nowhere, roles=("web",))))
    assert cluster.next_offer().role == "web"
    cluster.feed(OffersRevived(STREAM))
    rescinded = cluster.feed(update(nowhere))
    assert [type(effect) for effect in rescinded][:1] == [RescindOffer]
    assert cluster.offers_within(10_000) == []


def test_agents_with_tasks_of_the_framework_are_told_once() -> None:
    cluster = a_cluster_with_agent_and_framework()
    for name in ("first", "second"):
        cluster.running_task(a_task(TaskId(name)))
    effects = cluster.feed(update())
    assert orders_in(effects, FrameworkChanged) == [FrameworkChanged(FRAMEWORK, RENAMED)]

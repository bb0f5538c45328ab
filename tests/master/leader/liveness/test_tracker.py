"""An agent has one link, and one outage for as long as it does not work."""

from random import Random

import pytest

from tests.harness.leader.led_cluster import AGENT, AGENT_INFO
from trimast.master.leader.liveness import events as ev
from trimast.master.leader.liveness.links import AgentLink
from trimast.master.leader.liveness.states import Condition, Move, OutageCause
from trimast.master.leader.liveness.tracker import AgentTracker
from trimast.model.agent_link import LinkId


def hello(number: int) -> ev.HelloReceived:
    link = AgentLink(LinkId(number), AGENT, AGENT_INFO, b"", last_message_ms=0, ping_at_ms=0)
    return ev.HelloReceived(link, {})


def test_a_newer_link_replaces_the_older() -> None:
    tracker = AgentTracker(timeout_ms=100)
    first = hello(1)
    tracker.handle(AGENT, first, 0)
    assert tracker.handle(AGENT, hello(2), 0).closed_link is first.link
    assert list(tracker.links) == [2]


def test_an_illegal_transition_raises() -> None:
    with pytest.raises(AssertionError, match="tasks_synced is illegal"):
        AgentTracker(timeout_ms=100).handle(AGENT, ev.TasksSynced(), 0)


def test_no_sequence_of_events_moves_an_outage_or_breaks_an_index() -> None:
    random = Random(0)
    tracker = AgentTracker(timeout_ms=100)
    for now_ms in range(3_000):
        condition = random.choice(list(Condition))
        events: list[ev.AgentEvent] = [
            hello(now_ms),
            ev.AdmissionCommitted(),
            ev.InventoryRequested(),
            ev.TasksSynced(),
            ev.ConditionRaised(condition),
            ev.ConditionCleared(condition),
            ev.LinkClosed(),
            ev.LinkClosed(OutageCause.RESTART),
            ev.MoveDetected(Move("host:1", needs_confirmation=True)),
            ev.MarkingProposed(),
            ev.MarkingDecided(),
            ev.LossConfirmed(),
            ev.AgentForgotten(),
        ]
        before = tracker.status(AGENT)
        try:
            tracker.handle(AGENT, random.choice(events), now_ms)
        except AssertionError:
            assert tracker.status(AGENT) is before
        tracker.check_invariants()
        outage = tracker.status(AGENT).outage
        if before.outage is not None and outage is not None:
            assert outage.lost_since_ms == before.outage.lost_since_ms

"""A request has the same digest whenever it is repeated, and only then."""

from msgspec.structs import replace

from tests.harness.leader.led_cluster import (
    AGENT,
    AGENT_INFO,
    FRAMEWORK,
    FRAMEWORK_INFO,
    TASK,
    a_task,
)
from trimast.master.leader import events as ev
from trimast.master.leader.presence import StreamId
from trimast.master.leader.requests import request_digest, request_number
from trimast.master.registry.cluster.agents import AdmitAgent, DrainAgent
from trimast.master.registry.frameworks.tasks import LaunchTask
from trimast.master.registry.outcome import APPLIED
from trimast.model.agent_link import LinkId
from trimast.model.ids import AgentId, OfferId, TaskId

DRAIN = DrainAgent(AGENT, None)


def test_what_differs_between_two_tries_does_not_count() -> None:
    first = ev.OffersAccepted(StreamId(1), (OfferId("o1"),), (a_task(),), 0)
    again = ev.OffersAccepted(StreamId(7), (OfferId("o9"),), (a_task(),), 0)
    assert request_digest(first) == request_digest(again)
    other = replace(again, launches=(a_task(TaskId("t2")),))
    assert request_digest(other) != request_digest(first)


def test_a_request_and_its_decision_have_the_same_digest() -> None:
    asked, decided = ev.CommandRequested(3, DRAIN, "ann"), ev.CommandDecided(DRAIN, 9, APPLIED, 3)
    assert request_digest(asked) == request_digest(decided)
    assert request_digest(asked) != request_digest(
        ev.CommandRequested(3, DrainAgent(AgentId("b"), None))
    )


def test_the_order_of_a_set_does_not_count() -> None:
    names = [f"CAPABILITY_{number}" for number in range(50)]
    infos = [
        replace(FRAMEWORK_INFO, capabilities=frozenset(each)) for each in (names, reversed(names))
    ]
    digests = {
        request_digest(ev.FrameworkSubscribed(StreamId(1), FRAMEWORK, info)) for info in infos
    }
    assert len(digests) == 1


def test_events_without_a_client_are_no_requests() -> None:
    launched = ev.CommandDecided(LaunchTask(FRAMEWORK, a_task()), 9, APPLIED, 3)
    for event in (ev.DeadlinePassed(), ev.AgentDisconnected(LinkId(1)), launched):
        assert request_digest(event) is None


def test_only_operators_wait_for_a_response() -> None:
    assert request_number(ev.CommandRequested(3, DRAIN)) == 3
    assert request_number(ev.CommandDecided(DRAIN, 9, APPLIED, 3)) == 3
    assert request_number(ev.CommandDecided(AdmitAgent(AGENT, AGENT_INFO), 9, APPLIED, 3)) == 0
    assert request_number(ev.KillRequested(StreamId(1), TASK, AGENT, None)) == 0


def test_an_accept_call_can_wait_for_a_response() -> None:
    accepted = ev.OffersAccepted(StreamId(1), (OfferId("o1"),), (a_task(),), 0, request=3)
    assert request_number(accepted) == 3

"""Requests that have failed before get a response, and are not handled again."""

from tests.harness.leader.led_cluster import (
    AGENT,
    AGENT_INFO,
    FRAMEWORK,
    FRAMEWORK_INFO,
    STREAM,
    TASK,
    a_cluster_with_agent_and_framework,
    a_task,
)
from trimast.master.leader import events as ev
from trimast.master.leader.effects import (
    CloseFrameworkStream,
    RespondToOperator,
    SendOrder,
    SendUpdate,
)
from trimast.master.leader.presence import StreamId
from trimast.master.registry.cluster.agents import DrainAgent
from trimast.model import agent_link
from trimast.model.agent_link import AgentRejected, LinkId
from trimast.model.ids import TaskKey
from trimast.model.refusal import RefusalReason, Refused
from trimast.model.task_lifecycle import TaskState

WHY = "it has failed before"


def refused(request: ev.LeaderEvent) -> ev.RequestRefused:
    return ev.RequestRefused(request, WHY)


def test_the_tasks_of_a_refused_launch_terminate_and_its_offer_is_free_again() -> None:
    cluster = a_cluster_with_agent_and_framework()
    offer = cluster.next_offer()
    launch = ev.OffersAccepted(STREAM, (offer.offer_id,), (a_task(),), 0)
    updates = [each for each in cluster.feed(refused(launch)) if isinstance(each, SendUpdate)]
    [update] = [each.update for each in updates]
    assert (update.task_id, update.state, update.message) == (TASK, TaskState.ERROR, WHY)
    assert cluster.registry.tasks == {}
    assert cluster.next_offer(1_000).resources == offer.resources


def test_clients_that_wait_get_the_reason() -> None:
    cluster = a_cluster_with_agent_and_framework()
    drain = ev.CommandRequested(7, DrainAgent(AGENT, None))
    response = RespondToOperator(7, Refused(RefusalReason.INTERNAL_ERROR, WHY), 0)
    assert cluster.feed(refused(drain)) == [response]
    subscribed = ev.FrameworkSubscribed(StreamId(9), FRAMEWORK, FRAMEWORK_INFO)
    assert cluster.feed(refused(subscribed)) == [CloseFrameworkStream(StreamId(9), WHY)]
    connected = agent_link.Hello(LinkId(9), AGENT, AGENT_INFO, b"", 0)
    assert cluster.feed(refused(connected)) == [SendOrder(LinkId(9), AgentRejected(WHY))]


def test_calls_without_a_response_have_no_effect() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task()
    assert cluster.feed(refused(ev.KillRequested(STREAM, TASK, AGENT, None))) == []
    assert cluster.registry.tasks[TaskKey(FRAMEWORK, TASK)].kill is None

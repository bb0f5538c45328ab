"""Kills are committed before they are sent; for unknown tasks the state is returned."""

from master.leader.effects import AnswerOperator, SendOrder
from master.leader.events import CommandRequested, KillRequested
from master.leader.requests import NOT_SUBSCRIBED
from master.presence.frameworks import StreamId
from master.registry.outcome import APPLIED, Applied
from master.registry.tasks import RequestKill
from tests.master.led_cluster import (
    AGENT,
    FRAMEWORK,
    LINK,
    STREAM,
    TASK,
    a_cluster_with_agent_and_framework,
    a_task,
    updates_in,
)
from trimast.model.agent_link import KillTask, RunTask
from trimast.model.ids import TaskId
from trimast.model.refusal import Refused
from trimast.model.status_update import StatusReason
from trimast.model.task_lifecycle import TaskState


def test_a_kill_reaches_the_agent_once_it_is_committed() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task()
    cluster.holds_log = True
    assert cluster.feed(KillRequested(STREAM, TASK, AGENT, grace_ms=50)) == []
    assert cluster.release_log() == [SendOrder(LINK, KillTask(FRAMEWORK, TASK, 50))]


def test_killing_an_unknown_task_is_answered_with_its_state() -> None:
    cluster = a_cluster_with_agent_and_framework()
    [update] = updates_in(cluster.feed(KillRequested(STREAM, TaskId("none"), None, None)))
    assert (update.state, update.reason) == (TaskState.UNKNOWN, StatusReason.RECONCILIATION)


def test_a_pending_launch_can_be_killed() -> None:
    cluster = a_cluster_with_agent_and_framework()
    offer = cluster.next_offer()
    cluster.holds_log = True
    cluster.accept(a_task(), offers=[offer.offer_id])
    cluster.feed(KillRequested(STREAM, TASK, None, None))
    effects = cluster.release_log()
    assert [type(e.order) for e in effects if isinstance(e, SendOrder)] == [RunTask, KillTask]


def test_an_operator_is_answered() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task()
    effects = cluster.feed(CommandRequested(5, RequestKill(FRAMEWORK, TASK, None)))
    answer = effects[0]
    assert isinstance(answer, AnswerOperator)
    assert isinstance(answer.outcome, Applied)
    assert effects[1:] == [SendOrder(LINK, KillTask(FRAMEWORK, TASK, None))]
    [answer] = cluster.feed(CommandRequested(6, RequestKill(FRAMEWORK, TaskId("none"), None)))
    assert isinstance(answer, AnswerOperator)
    assert isinstance(answer.outcome, Refused)


def test_a_client_is_answered_once_its_kill_is_committed() -> None:
    """Otherwise the kill may be lost with the leader, and nobody repeats it."""
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task()
    cluster.holds_log = True
    assert cluster.feed(KillRequested(STREAM, TASK, AGENT, None, request=5)) == []
    answer, order = cluster.release_log()
    assert isinstance(answer, AnswerOperator)
    assert answer.request == 5
    assert order == SendOrder(LINK, KillTask(FRAMEWORK, TASK, None))


def test_a_kill_of_an_unknown_task_is_answered() -> None:
    cluster = a_cluster_with_agent_and_framework()
    effects = cluster.feed(KillRequested(STREAM, TaskId("none"), None, None, request=5))
    assert AnswerOperator(5, APPLIED, 0) in effects


def test_a_kill_on_a_stream_that_has_ended_is_refused() -> None:
    cluster = a_cluster_with_agent_and_framework()
    [answer] = cluster.feed(KillRequested(StreamId(99), TASK, None, None, request=5))
    assert answer == AnswerOperator(5, NOT_SUBSCRIBED, 0)

"""Reconciliation of tasks."""

from msgspec.structs import replace

from tests.harness.leader.led_cluster import (
    AGENT,
    FRAMEWORK,
    LINK,
    STREAM,
    TASK,
    LedCluster,
    a_cluster_with_agent_and_framework,
    a_report,
    a_task,
    updates_in,
)
from trimast.master.leader.effects import ConfirmStates, RespondToOperator, SendOrder
from trimast.master.leader.events import (
    AgentDisconnected,
    CommandRequested,
    KillRequested,
    ReconciliationRequested,
    StateCheckRequested,
)
from trimast.master.leader.presence import StreamId
from trimast.master.leader.requests import NOT_SUBSCRIBED
from trimast.master.registry.frameworks.tasks import RequestKill
from trimast.master.registry.outcome import APPLIED, Applied
from trimast.model.agent_link import KillTask, RunTask
from trimast.model.container import ContainerStatus
from trimast.model.ids import AgentId, ExecutorId, TaskId
from trimast.model.refusal import Refused
from trimast.model.status_update import StatusReason
from trimast.model.task_lifecycle import TaskState

LOST = TaskId("lost")


def ask(
    cluster: LedCluster, *tasks: tuple[TaskId, AgentId | None]
) -> list[tuple[TaskId, TaskState]]:
    updates = updates_in(cluster.feed(ReconciliationRequested(STREAM, tasks)))
    assert all(u.reason is StatusReason.RECONCILIATION and not u.uuid for u in updates)
    return [(u.task_id, u.state) for u in updates]


def test_implicit_reconciliation_returns_all_running_tasks() -> None:
    cluster = a_cluster_with_agent_and_framework()
    fence = cluster.running_task()
    assert ask(cluster) == [(TASK, TaskState.RUNNING)]
    cluster.report(a_report(TaskState.FINISHED, 2, fence=fence))
    assert ask(cluster) == []


def test_reconciliation_includes_the_agent_and_container() -> None:
    cluster = a_cluster_with_agent_and_framework()
    fence = cluster.running_task()
    place = ContainerStatus("7-abc", 42, "10.0.0.1")
    report = a_report(TaskState.RUNNING, 2, fence=fence)
    cluster.report(replace(report, container=place, healthy=True))
    [update] = updates_in(cluster.feed(ReconciliationRequested(STREAM, ())))
    assert (update.container, update.healthy, update.executor_id) == (place, True, ExecutorId(TASK))


def test_reconciliation_includes_unacknowledged_finished_tasks() -> None:
    cluster = a_cluster_with_agent_and_framework()
    fence = cluster.running_task()
    cluster.report(a_report(TaskState.FAILED, 2, fence=fence))
    assert ask(cluster, (TASK, AGENT)) == [(TASK, TaskState.FAILED)]


def test_the_state_of_an_unknown_task_depends_on_its_agent() -> None:
    cluster = a_cluster_with_agent_and_framework()
    asked = ((LOST, None), (LOST, AGENT), (LOST, AgentId("nobody")))
    responses = [state for task in asked for _, state in ask(cluster, task)]
    assert responses == [TaskState.UNKNOWN, TaskState.GONE, TaskState.UNKNOWN]
    cluster.feed(AgentDisconnected(LINK))
    cluster.wait(40_000)
    assert ask(cluster, (LOST, AGENT)) == [(LOST, TaskState.UNREACHABLE)]


def test_a_pending_launch_is_not_reported_as_unknown() -> None:
    cluster = a_cluster_with_agent_and_framework()
    offer = cluster.next_offer()
    cluster.holds_log = True
    cluster.accept(a_task(), offers=[offer.offer_id])
    assert ask(cluster, (TASK, AGENT)) == []
    cluster.release_log()
    assert ask(cluster, (TASK, AGENT)) == [(TASK, TaskState.STAGING)]


def test_a_new_leader_responds_before_agents_reconnect() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task()
    cluster.elect("m2")
    cluster.framework_subscribes()
    assert ask(cluster, (TASK, AGENT)) == [(TASK, TaskState.RUNNING)]


def test_a_state_check_returns_only_changes_and_a_confirmation() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task()
    check = StateCheckRequested(STREAM, 7, TaskState.RUNNING, (TASK, LOST))
    *told, confirmed = cluster.feed(check)
    assert [(u.task_id, u.state) for u in updates_in(told)] == [(LOST, TaskState.UNKNOWN)]
    assert confirmed == ConfirmStates(STREAM, 7)
    *told, _ = cluster.feed(StateCheckRequested(STREAM, 8, TaskState.STAGING, (TASK,)))
    assert [(u.task_id, u.state) for u in updates_in(told)] == [(TASK, TaskState.RUNNING)]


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
    response = effects[0]
    assert isinstance(response, RespondToOperator)
    assert isinstance(response.outcome, Applied)
    assert effects[1:] == [SendOrder(LINK, KillTask(FRAMEWORK, TASK, None))]
    [response] = cluster.feed(CommandRequested(6, RequestKill(FRAMEWORK, TaskId("none"), None)))
    assert isinstance(response, RespondToOperator)
    assert isinstance(response.outcome, Refused)


def test_a_client_is_answered_once_its_kill_is_committed() -> None:
    """Otherwise the kill may be lost with the leader, and nobody repeats it."""
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task()
    cluster.holds_log = True
    assert cluster.feed(KillRequested(STREAM, TASK, AGENT, None, request=5)) == []
    response, order = cluster.release_log()
    assert isinstance(response, RespondToOperator)
    assert response.request == 5
    assert order == SendOrder(LINK, KillTask(FRAMEWORK, TASK, None))


def test_a_kill_of_an_unknown_task_is_answered() -> None:
    cluster = a_cluster_with_agent_and_framework()
    effects = cluster.feed(KillRequested(STREAM, TaskId("none"), None, None, request=5))
    assert RespondToOperator(5, APPLIED, 0) in effects


def test_a_kill_on_a_stream_that_has_closed_is_refused() -> None:
    cluster = a_cluster_with_agent_and_framework()
    [response] = cluster.feed(KillRequested(StreamId(99), TASK, None, None, request=5))
    assert response == RespondToOperator(5, NOT_SUBSCRIBED, 0)


def test_killing_a_finished_task_is_answered_with_its_last_report() -> None:
    cluster = a_cluster_with_agent_and_framework()
    finished = a_report(TaskState.FINISHED, 2, fence=cluster.running_task())
    cluster.report(replace(finished, executor_id=ExecutorId("x")))
    [update] = updates_in(cluster.feed(KillRequested(STREAM, TASK, None, None)))
    assert (update.state, update.executor_id) == (TaskState.FINISHED, ExecutorId("x"))

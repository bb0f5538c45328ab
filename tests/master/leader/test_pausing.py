"""Pauses are sent to the agent, without a commit."""

from master.leader.effects import AnswerOperator, SendOrder
from master.leader.events import AgentDisconnected, KillRequested, PauseRequested
from master.registry.outcome import APPLIED
from tests.master.led_cluster import (
    AGENT,
    FRAMEWORK,
    LINK,
    STREAM,
    TASK,
    LedCluster,
    a_cluster_with_agent_and_framework,
)
from trimast.model.agent_link import PauseTask
from trimast.model.ids import TaskId
from trimast.model.refusal import Refused


def refusal(cluster: LedCluster, task_id: TaskId = TASK) -> str:
    [answer] = cluster.feed(PauseRequested(9, FRAMEWORK, task_id, True))
    assert isinstance(answer, AnswerOperator)
    assert isinstance(answer.outcome, Refused)
    return answer.outcome.detail


def test_a_pause_is_sent_to_the_agent() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task()
    for paused in (True, False):
        assert cluster.feed(PauseRequested(9, FRAMEWORK, TASK, paused)) == [
            SendOrder(LINK, PauseTask(FRAMEWORK, TASK, paused)),
            AnswerOperator(9, APPLIED, 0),
        ]


def test_only_running_tasks_can_be_paused() -> None:
    cluster = a_cluster_with_agent_and_framework()
    assert "no running task none" in refusal(cluster, TaskId("none"))
    cluster.running_task()
    cluster.feed(KillRequested(STREAM, TASK, AGENT, None))
    assert "being killed" in refusal(cluster)


def test_tasks_of_a_disconnected_agent_cannot_be_paused() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task()
    cluster.feed(AgentDisconnected(LINK))
    assert "is not connected" in refusal(cluster)

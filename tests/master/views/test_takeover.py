"""The report about a failover, as clients reconnect to the new leader."""

from msgspec.structs import replace

from tests.harness.leader.led_cluster import (
    AGENT,
    FRAMEWORK,
    LINK,
    STREAM,
    TASK,
    a_cluster_with_agent_and_framework,
    a_report,
    a_welcome,
)
from trimast.master.leader.effects import ConfirmSubscription, SendOrder
from trimast.master.registry.failovers import Reconnection, Reconnections, RecordFailover
from trimast.master.registry.outcome import Applied
from trimast.master.registry.tasks import MarkTaskGone
from trimast.master.views.takeover import Takeover
from trimast.model.agent_link import KillTask, LinkId
from trimast.model.ids import AgentId, MasterId, TaskId, TaskKey
from trimast.model.status_update import StatusSource
from trimast.model.task_lifecycle import TaskState

BEGUN = RecordFailover(
    epoch=2,
    old_leader=MasterId("m1"),
    new_leader=MasterId("m2"),
    is_handover=False,
    began_at_ms=0,
    candidate_ms=20,
    elected_ms=30,
    committed_ms=60,
    first_offer_ms=None,
    agents=Reconnections(0),
    frameworks=Reconnections(0),
    tasks=1,
)


def test_expected_clients_are_counted_once() -> None:
    takeover = Takeover(a_cluster_with_agent_and_framework().registry, BEGUN)
    assert takeover.report.agents == Reconnections(expected=1)
    takeover.performed(SendOrder(LINK, a_welcome(AGENT, False, 0)), 90)
    takeover.performed(SendOrder(LinkId(2), a_welcome(AGENT, False, 0)), 200)
    takeover.performed(SendOrder(LinkId(3), a_welcome(AgentId("new"), False, 0)), 300)
    takeover.performed(ConfirmSubscription(STREAM, FRAMEWORK), 95)
    assert takeover.report.agents == Reconnections(1, 1, 90, (Reconnection(AGENT, "host-1", 90),))
    assert takeover.report.frameworks.is_complete


def test_lost_and_duplicated_tasks_are_counted() -> None:
    cluster = a_cluster_with_agent_and_framework()
    fence = cluster.running_task()
    takeover = Takeover(cluster.registry, BEGUN)
    gone = replace(a_report(TaskState.GONE, 0, fence=0), source=StatusSource.MASTER)
    takeover.decided(MarkTaskGone(fence, gone), Applied(reports=(gone,)))
    takeover.performed(SendOrder(LINK, KillTask(FRAMEWORK, TaskId("surplus"), None)), 90)
    assert (takeover.report.lost, takeover.report.duplicated) == (1, 1)
    assert cluster.registry.tasks[TaskKey(FRAMEWORK, TASK)].kill is None

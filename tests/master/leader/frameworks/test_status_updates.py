"""Status updates are repeated until acknowledged, and the master adds some of its own."""

import pytest
from msgspec.structs import replace

from tests.harness.leader.led_cluster import (
    AGENT,
    FRAMEWORK,
    SETTINGS,
    STREAM,
    TASK,
    a_cluster_with_agent_and_framework,
    a_report,
    a_task,
    updates_in,
)
from trimast.master.leader.events import ReportAcknowledged
from trimast.master.leader.frameworks.deliveries import Delivery
from trimast.master.leader.frameworks.status_updates import (
    announce_tasks,
    master_update,
    retry_deliveries,
)
from trimast.master.leader.presence import StreamId
from trimast.master.registry.records import AgentState
from trimast.model.ids import AgentId, TaskKey
from trimast.model.status_update import StatusReason
from trimast.model.task_lifecycle import TaskState


def test_only_reports_that_still_wait_are_repeated() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task()
    state = cluster.leader.state
    state.frameworks.deliveries.add(Delivery(TaskKey(FRAMEWORK, TASK), b"forgotten", 1, 0))
    for attempt in (1, 2):
        [update] = updates_in(
            retry_deliveries(state.frameworks, attempt * SETTINGS.report_retry_max_ms)
        )
        assert update.state is TaskState.RUNNING


def test_new_reports_are_sent_once_a_returning_framework_has_caught_up() -> None:
    cluster = a_cluster_with_agent_and_framework()
    fence = cluster.running_task()
    cluster.framework_subscribes(stream_id=StreamId(2))
    finished = a_report(TaskState.FINISHED, 2, fence=fence)
    assert updates_in(cluster.report(finished)) == [finished]


def test_a_task_id_can_be_reused_before_the_last_acknowledgement_is_committed() -> None:
    cluster = a_cluster_with_agent_and_framework()
    fence = cluster.running_task()
    finished = a_report(TaskState.FINISHED, 2, fence=fence)
    cluster.report(finished)
    offer = cluster.next_offer()
    cluster.holds_log = True
    cluster.feed(ReportAcknowledged(STREAM, TASK, finished.uuid))
    effects = cluster.accept(a_task(), offers=[offer.offer_id]) + cluster.wait(10)
    effects += cluster.release_log() + cluster.wait(10)
    assert updates_in(effects) == []
    assert cluster.registry.tasks[TaskKey(FRAMEWORK, TASK)].fence > fence
    assert cluster.leader.state.frameworks.acknowledged == {}


def test_a_finished_task_is_not_announced_with_its_agent() -> None:
    cluster = a_cluster_with_agent_and_framework()
    fence = cluster.running_task()
    cluster.report(a_report(TaskState.FINISHED, 2, fence=fence))
    reason = StatusReason.AGENT_DISCONNECTED
    assert announce_tasks(cluster.leader.state.frameworks, AGENT, reason, "", cluster.now_ms) == []


@pytest.mark.parametrize(
    ("agent_id", "task_state", "since_ms"),
    [
        (AGENT, TaskState.UNREACHABLE, 7),
        (AGENT, TaskState.FINISHED, 0),
        (None, TaskState.UNKNOWN, 0),
    ],
)
def test_only_an_unreachable_task_says_since_when(
    agent_id: AgentId | None, task_state: TaskState, since_ms: int
) -> None:
    cluster = a_cluster_with_agent_and_framework()
    agents = cluster.registry.agents
    agents[AGENT] = replace(agents[AGENT], state=AgentState.UNREACHABLE, changed_at_ms=7)
    update = master_update(
        cluster.leader.state,
        cluster.now_ms,
        framework_id=FRAMEWORK,
        task_id=TASK,
        agent_id=agent_id,
        task_state=task_state,
        reason=StatusReason.RECONCILIATION,
        message="",
    )
    assert update.unreachable_ms == since_ms
    assert update.agent_id == (agent_id or "")

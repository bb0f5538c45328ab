"""Statuses that follow from the state of an agent."""

from master.leader.events import AgentDisconnected
from master.views.statuses import statuses_of
from tests.master.led_cluster import (
    AGENT,
    FRAMEWORK,
    LINK,
    TASK,
    a_cluster_with_agent_and_framework,
    updates_in,
)
from trimast.edge.wire.status_codec import status_to_proto
from trimast.model.ids import TaskKey
from trimast.model.task_lifecycle import TaskState


def test_listings_and_frameworks_learn_since_when_a_task_is_unreachable() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task()
    registry = cluster.registry
    task = registry.tasks[TaskKey(FRAMEWORK, TASK)]
    assert statuses_of(task, registry.agents[AGENT]) == task.statuses
    cluster.feed(AgentDisconnected(LINK))
    [told] = [each for each in updates_in(cluster.wait(62_000)) if not each.uuid]
    listed = statuses_of(task, registry.agents[AGENT])[-1]
    since_ns = registry.agents[AGENT].changed_at_ms * 10**6
    for update in (told, listed):
        assert update.state is TaskState.UNREACHABLE
        assert status_to_proto(update).unreachable_time.nanoseconds == since_ns > 0

"""An agent that is silent after an order is pinged before its turn."""

import pytest

from tests.harness.leader.led_cluster import (
    FRAMEWORK,
    LINK,
    SETTINGS,
    TASK,
    LedCluster,
    a_cluster_with_agent_and_framework,
    a_report,
    a_task,
    orders_in,
)
from trimast.master.leader.events import AgentDisconnected
from trimast.model.agent_link import Ping
from trimast.model.ids import TaskKey
from trimast.model.task_lifecycle import TaskState

TURN_MS = 50_000
DROPPED_MS = SETTINGS.agent_ping_ms + SETTINGS.pong_timeout_ms(1) + 3 * SETTINGS.tick_ms


@pytest.fixture
def cluster() -> LedCluster:
    """A leader that has sent a launch to an agent whose turn is as far as in a large cluster."""
    cluster = a_cluster_with_agent_and_framework()
    state = cluster.leader.state
    state.traffic.schedule_ping(state.agents.links[LINK], cluster.now_ms + TURN_MS)
    cluster.accept(a_task(), offers=[cluster.next_offer().offer_id])
    return cluster


@pytest.mark.parametrize("answers", [True, False])
def test_silence_after_a_launch_causes_one_ping(cluster: LedCluster, answers: bool) -> None:
    cluster.answers_pings = answers
    [ping] = orders_in(cluster.wait(DROPPED_MS), Ping)
    assert ping.next_ms > TURN_MS - DROPPED_MS
    assert (LINK in cluster.leader.state.agents.links) is answers


def test_an_agent_that_reports_waits_for_its_turn(cluster: LedCluster) -> None:
    cluster.wait(10)
    fence = cluster.registry.tasks[TaskKey(FRAMEWORK, TASK)].fence
    cluster.report(a_report(TaskState.RUNNING, 1, fence=fence))
    assert not orders_in(cluster.wait(DROPPED_MS), Ping)


def test_a_closed_link_is_not_pinged(cluster: LedCluster) -> None:
    cluster.feed(AgentDisconnected(LINK))
    assert not orders_in(cluster.wait(DROPPED_MS), Ping)

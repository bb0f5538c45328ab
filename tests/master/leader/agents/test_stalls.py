"""A stalled agent gets no work, and loses its work like a lost one unless all agents stall."""

from tests.harness.leader.job_cluster import JobCluster
from tests.harness.leader.led_cluster import (
    AGENT,
    LINK,
    STREAM,
    LedCluster,
    a_cluster_with_agent_and_framework,
    updates_in,
)
from tests.harness.master.listings import agent_rows
from trimast.master.leader.effects import CloseAgentLink, LeaderEffect, RescindOffer
from trimast.master.leader.events import AgentDisconnected
from trimast.master.registry.cluster.agents import RemoveAgent
from trimast.master.registry.records import AgentState
from trimast.model.agent_link import DiskSpace, Stall
from trimast.model.ids import AgentId

LONG_MS = 120_000


def report(cluster: LedCluster, agent_id: AgentId, reason: str) -> list[LeaderEffect]:
    return cluster.feed(Stall(cluster.leader.state.agents.link_of[agent_id].link_id, reason))


def test_a_stalled_agent_is_not_offered_until_it_recovers() -> None:
    cluster = a_cluster_with_agent_and_framework()
    offer = cluster.next_offer()
    assert RescindOffer(STREAM, offer.offer_id) in report(cluster, AGENT, "it hangs")
    cluster.feed(DiskSpace(LINK, is_short=False))
    assert cluster.offers_within(2_000) == []
    [row] = agent_rows(cluster.leader.state)
    assert (row.state, row.stall) == ("stalled", "it hangs")
    report(cluster, AGENT, "")
    assert cluster.next_offer(2_000).resources == offer.resources


def test_a_framework_keeps_its_task_if_the_only_agent_stalls() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task()
    report(cluster, AGENT, "it hangs")
    assert {update.state.value for update in updates_in(cluster.wait(LONG_MS))} <= {"running"}
    assert cluster.registry.agents[AGENT].state is AgentState.ACTIVE


def test_an_instance_is_replaced_and_the_stalled_agent_is_told() -> None:
    cluster = JobCluster()
    stalled = cluster.connect("a1")
    cluster.submit()
    healthy = cluster.connect("a2")
    report(cluster, stalled, "it hangs")
    cluster.wait(LONG_MS)
    assert len(cluster.running[healthy]) == 1
    assert cluster.killed == set(cluster.running[stalled])
    assert cluster.registry.agents[stalled].state is AgentState.UNREACHABLE


def test_an_instance_whose_start_commits_after_the_stall_is_replaced() -> None:
    cluster = JobCluster()
    cluster.submit()
    stalled = cluster.connect("a1")
    cluster.holds_log = True
    cluster.wait(100)
    report(cluster, stalled, "it hangs")
    cluster.wait(3_000)
    cluster.release_log()
    assert cluster.running[stalled]
    healthy = cluster.connect("a2")
    cluster.wait(LONG_MS)
    assert len(cluster.running[healthy]) == 1


def test_an_operator_can_remove_a_stalled_agent_once_it_is_unreachable() -> None:
    cluster = JobCluster()
    stalled = cluster.connect("a1")
    cluster.submit(lost_after="never")
    healthy = cluster.connect("a2")
    report(cluster, stalled, "it hangs")
    cluster.wait(LONG_MS)
    effects = cluster.decide(RemoveAgent(stalled)) + cluster.wait(LONG_MS)
    assert any(isinstance(effect, CloseAgentLink) for effect in effects)
    assert [row.id for row in agent_rows(cluster.leader.state)] == [healthy]
    assert len(cluster.running[healthy]) == 1


def test_a_stall_leaves_no_trace_once_it_is_over() -> None:
    cluster = a_cluster_with_agent_and_framework()
    state = cluster.leader.state
    cluster.feed(Stall(LINK, "its disk hangs"))
    assert not state.agents.status(AGENT).is_working
    assert AGENT not in state.allocator.agents
    cluster.feed(Stall(LINK, ""))
    assert state.agents.status(AGENT).is_working
    assert state.agents.status(AGENT).last_stall is None
    assert not state.agents.outages


def test_a_stalled_agent_that_disconnects_is_missed_only_once() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.feed(Stall(LINK, "its disk hangs"))
    cluster.feed(AgentDisconnected(LINK))
    assert cluster.leader.state.agents.working_count == 0

"""Broken GPUs are neither offered nor given to jobs, and the registry learns of them."""

import pytest
from msgspec.structs import replace

from tests.harness.leader.job_cluster import JobCluster, an_agent
from tests.harness.leader.led_cluster import (
    AGENT,
    LINK,
    STREAM,
    TWO_CORES,
    LedCluster,
    a_cluster_with_agent_and_framework,
)
from tests.harness.master.listings import agent_rows
from trimast.master.leader.effects import RescindOffer
from trimast.master.leader.liveness.states import Condition
from trimast.model.agent import BrokenGpu, inventory_digest
from trimast.model.agent_link import BrokenGpus, DiskSpace, Hello, LinkId, Pong
from trimast.model.ids import AgentId, TaskId, TaskKey
from trimast.model.jobs.info import JOBS
from trimast.model.resources import Resources
from trimast.model.status_update import GPUS_LABEL

TWO_GPUS = replace(an_agent(9), resources=an_agent(9).resources + Resources.of({"gpus": 2_000}))
FIRST = (BrokenGpu("0", "it smokes"),)


def breaks(cluster: JobCluster, agent_id: AgentId, gpus: tuple[BrokenGpu, ...]) -> None:
    cluster.feed(BrokenGpus(cluster.leader.state.agents.link_of[agent_id].link_id, gpus))
    cluster.wait(30)


def test_an_offer_with_a_gpu_that_breaks_is_replaced() -> None:
    cluster = LedCluster()
    cluster.agent_connects(info=TWO_GPUS)
    cluster.framework_subscribes()
    offer = cluster.next_offer()
    assert RescindOffer(STREAM, offer.offer_id) in cluster.feed(BrokenGpus(LINK, FIRST))
    assert cluster.next_offer().resources == offer.resources - Resources.of({"gpus": 1_000})
    assert [row.broken_gpus for row in agent_rows(cluster.registry)] == ["0: it smokes"]


def test_a_leader_learns_of_broken_gpus_when_the_agent_connects() -> None:
    cluster = LedCluster()
    cluster.feed(Hello(LINK, AGENT, TWO_GPUS, inventory_digest(()), 0, broken_gpus=FIRST))
    cluster.framework_subscribes()
    assert cluster.next_offer().resources.scalar_milli("gpus") == 1_000
    cluster.feed(Pong(LINK))
    assert cluster.registry.agents[AGENT].broken_gpus == FIRST
    assert cluster.feed(Pong(LINK)) == []


def test_an_instance_waits_until_a_gpu_works_again() -> None:
    cluster = JobCluster()
    agent_id = cluster.connect("a1", TWO_GPUS)
    breaks(cluster, agent_id, FIRST)
    cluster.submit(count=2, resources="gpus:1")
    assert cluster.all_running == ["job.0.0"]
    breaks(cluster, agent_id, ())
    assert cluster.all_running == ["job.0.0", "job.1.0"]
    assert cluster.registry.agents[agent_id].broken_gpus == ()


def test_instances_that_start_together_wait_for_it_too() -> None:
    cluster = JobCluster()
    agent_id = cluster.connect("a1", TWO_GPUS)
    breaks(cluster, agent_id, FIRST)
    cluster.submit(count=2, gang=True, resources="gpus:1")
    cluster.wait(2_000)
    assert cluster.all_running == []
    breaks(cluster, agent_id, ())
    cluster.wait(2_000)
    assert cluster.all_running == ["job.0.0", "job.1.0"]


def test_a_broken_gpu_that_a_task_has_is_not_left_out_twice() -> None:
    cluster = JobCluster()
    agent_id = cluster.connect("a1", TWO_GPUS)
    cluster.submit(resources="gpus:1")
    report = cluster.running_report(cluster.registry.tasks[TaskKey(JOBS, TaskId("job.0.0"))])
    cluster.report_from(agent_id, replace(report, labels=((GPUS_LABEL, "0"),)))
    breaks(cluster, agent_id, FIRST)
    cluster.submit(name="next", count=2, resources="gpus:1")
    assert cluster.all_running == ["job.0.0", "next.0.0"]
    cluster.end("job.0.0")
    assert cluster.all_running == ["next.0.0"]


def test_agents_under_disk_pressure_are_not_offered() -> None:
    cluster = a_cluster_with_agent_and_framework()
    offer = cluster.next_offer()
    effects = cluster.feed(DiskSpace(LINK, is_short=True))
    assert RescindOffer(STREAM, offer.offer_id) in effects
    assert cluster.offers_within(5_000) == []
    assert Condition.SHORT_OF_SPACE in cluster.leader.state.agents.status(AGENT).conditions


def test_agents_are_offered_again_after_disk_pressure() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.next_offer()
    cluster.feed(DiskSpace(LINK, is_short=True))
    cluster.feed(DiskSpace(LINK, is_short=False))
    [offer] = cluster.offers_within(1_000)
    assert (offer.agent_id, offer.resources) == (AGENT, TWO_CORES)


def test_messages_of_a_former_link_are_ignored() -> None:
    cluster = a_cluster_with_agent_and_framework()
    assert cluster.feed(DiskSpace(LinkId(99), is_short=True)) == []


def test_an_agent_with_a_full_disk_refuses_tasks() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.feed(DiskSpace(LINK, is_short=True))
    assert cluster.leader.state.agents.status(AGENT).conditions
    assert AGENT not in cluster.leader.state.allocator.agents


@pytest.mark.parametrize("is_admitted", [True, False])
def test_a_pong_without_news_proposes_nothing(is_admitted: bool) -> None:
    cluster = LedCluster(holds_log=not is_admitted)
    cluster.agent_connects()
    assert cluster.leader.handle(Pong(LINK), cluster.now_ms) == []

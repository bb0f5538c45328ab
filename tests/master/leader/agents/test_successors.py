"""A cluster that has replaced its machines is healthy, unless it has lost capacity or data."""

from typing import Any

import pytest
from msgspec.structs import replace

from tests.harness.leader.job_cluster import JobCluster, an_agent
from tests.harness.leader.stored_jobs import mark_fetched
from trimast.master.views.cluster.agent_health import describe_health, metric_state
from trimast.model.agent import AgentInfo
from trimast.model.attributes import Attribute
from trimast.model.ids import AgentId
from trimast.model.units import DAY_MS


def start_cluster(*names: str) -> JobCluster:
    cluster = JobCluster()
    for name in names:
        cluster.connect(name, an_agent())
        cluster.wait(1_000)
    return cluster


def destroy(cluster: JobCluster, *names: str) -> None:
    for agent_id in map(AgentId, names):
        cluster.disconnect(agent_id)
        del cluster.running[agent_id]
    cluster.wait(3_000)


def list_reported(cluster: JobCluster) -> dict[str, str]:
    cluster.wait(45_000)
    absent = cluster.registry.inactive_agents()
    return {agent.agent_id: metric_state(agent, None) for agent in absent if agent.rules.is_missed}


@pytest.mark.parametrize("has_failover", [False, True])
def test_each_new_agent_makes_up_for_one_loss(has_failover: bool) -> None:
    cluster = start_cluster("a", "b", "peer")
    cluster.deploy(count=3, max_per_agent=1)
    destroy(cluster, "a", "b")
    cluster.connect("c", an_agent())
    if has_failover:
        cluster.elect()
        cluster.connect("peer", an_agent())
        cluster.connect("c", an_agent())
    assert list_reported(cluster) == {"b": "unreachable"}
    cluster.connect("c", replace(an_agent(), boot_id="another"))
    assert list_reported(cluster) == {"b": "unreachable"}
    cluster.connect("d", an_agent())
    assert list_reported(cluster) == {}


def test_successors_that_die_at_once_are_one_loss() -> None:
    cluster = start_cluster("a")
    for old, new in ("ab", "bc"):
        destroy(cluster, old)
        cluster.connect(new, an_agent())
    destroy(cluster, "c")
    assert list_reported(cluster) == {"c": "unreachable"}


@pytest.mark.parametrize(("overlap_ms", "is_reported"), [(600_000, False), (DAY_MS, True)])
def test_a_successor_may_start_shortly_before_the_loss(overlap_ms: int, is_reported: bool) -> None:
    cluster = start_cluster("a")
    cluster.skip(DAY_MS)
    cluster.connect("b", an_agent())
    cluster.skip(overlap_ms)
    destroy(cluster, "a")
    assert bool(list_reported(cluster)) == is_reported


@pytest.mark.parametrize(
    "info", [an_agent(cpus=1), replace(an_agent(), attributes=(Attribute("zone", "b"),))]
)
def test_another_kind_of_machine_replaces_nothing(info: AgentInfo) -> None:
    cluster = start_cluster("a")
    destroy(cluster, "a")
    cluster.connect("b", info)
    assert list_reported(cluster) == {"a": "unreachable"}


def test_a_replaced_agent_that_returns_is_missed_again() -> None:
    cluster = start_cluster("a")
    destroy(cluster, "a")
    cluster.connect("b", an_agent())
    assert list_reported(cluster) == {}
    cluster.connect("a", an_agent())
    destroy(cluster, "a")
    assert list_reported(cluster) == {"a": "unreachable"}


@pytest.mark.parametrize(
    "fields", [{"at_most_once": True}, {"service": True, "volumes": ["data:data"]}]
)
def test_a_successor_hides_no_irreplaceable_work(fields: dict[str, Any]) -> None:
    cluster = start_cluster("a")
    cluster.submit(**fields)
    cluster.wait(5_000)
    assert cluster.all_running
    destroy(cluster, "a")
    cluster.connect("b", an_agent())
    assert list_reported(cluster) == {"a": "stranded"}
    health = describe_health(cluster.registry.agents[AgentId("a")], cluster.leader.state)
    assert "replaced by agent b" in health.problem


def test_results_are_missed_until_they_would_have_expired_or_while_a_job_needs_them() -> None:
    cluster = start_cluster("a")
    cluster.submit(name="source")
    cluster.wait(5_000)
    cluster.end(*cluster.all_running)
    destroy(cluster, "a")
    cluster.connect("b", an_agent())
    assert list_reported(cluster) == {"a": "stranded"}
    cluster.skip(7 * DAY_MS)
    assert list_reported(cluster) == {"a": "stranded"}
    mark_fetched(cluster, "source")
    assert list_reported(cluster) == {}
    cluster.submit(name="reader", input_from=["source"], cpus=64)
    assert list_reported(cluster) == {"a": "stranded"}

"""The explanation why a job waits names who has the resources."""

from msgspec.structs import replace

from master.views.holders import holder_of
from master.views.job_rows import explanation
from tests.master.job_cluster import JobCluster, an_agent
from tests.master.led_cluster import FRAMEWORK_INFO, a_task


def a_cluster() -> JobCluster:
    cluster = JobCluster()
    cluster.framework_subscribes(info=replace(FRAMEWORK_INFO, name="spark", principal="ann"))
    return cluster


def test_an_offer_is_named_with_its_framework_and_client() -> None:
    cluster = a_cluster()
    cluster.connect("a1", an_agent(cpus=2))
    cluster.wait(30)
    cluster.submit(count=1)
    lines = explanation(cluster.leader.state, cluster.job())
    assert lines[1] == (
        "  1 agent lacks free resources: a1 (cpus:0, mem:0 free;"
        " offered to framework spark (f1) of ann since 00:16:42 UTC)"
    )


def test_the_largest_user_is_named_and_the_others_are_counted() -> None:
    cluster = a_cluster()
    agent_id = cluster.connect("a1", an_agent(cpus=4))
    assert holder_of(cluster.leader.state, agent_id, "cpus") == ""
    offer = cluster.next_offer()
    cluster.accept(a_task(agent_id=agent_id), offers=[offer.offer_id], refuse_ms=60_000)
    cluster.submit(name="train", count=3)
    assert holder_of(cluster.leader.state, agent_id, "mem").startswith("used by framework spark")
    assert holder_of(cluster.leader.state, agent_id, "cpus") == (
        "used by job train since 00:16:42 UTC, and 1 more"
    )

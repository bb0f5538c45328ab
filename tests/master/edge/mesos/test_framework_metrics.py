"""Metrics of single frameworks and roles have the names and values of Mesos."""

from msgspec.structs import replace

from master.edge.framework_counts import FrameworkCounts
from master.edge.mesos.framework_metrics import named_metrics
from master.leader.effects import ConfirmSubscription
from master.leader.events import OffersSuppressed
from tests.master.led_cluster import FRAMEWORK, STREAM, a_cluster_with_agent_and_framework

PREFIX = f"master/frameworks/test/{FRAMEWORK}"


def test_a_framework_and_its_role_have_metrics() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task()
    cluster.set_role("*", limit="cpus:2", guarantee="cpus:1")
    counts = FrameworkCounts()
    counts.performed(ConfirmSubscription(STREAM, FRAMEWORK))
    found = dict(named_metrics(cluster.leader.state, counts))
    of_framework = [name for name in found if name.startswith(PREFIX)]
    assert len(of_framework) > 55
    assert found[f"{PREFIX}/subscribed"] == found[f"{PREFIX}/calls"] == 1.0
    assert found[f"{PREFIX}/tasks/active/task_running"] == 1.0
    assert found[f"{PREFIX}/roles/*/suppressed"] == 0.0
    quota = "allocator/mesos/quota/roles/*/resources/cpus"
    assert found[f"{quota}/limit"] == 2.0
    assert found[f"{quota}/guarantee"] == found[f"{quota}/consumed"] == 1.0
    assert found["allocator/mesos/roles/*/shares/dominant"] == 0.5
    cluster.feed(OffersSuppressed(STREAM))
    found = dict(named_metrics(cluster.leader.state, counts))
    assert found[f"{PREFIX}/roles/*/suppressed"] == 1.0


def test_calls_are_counted_by_principal() -> None:
    cluster = a_cluster_with_agent_and_framework()
    known = cluster.registry.frameworks[FRAMEWORK]
    cluster.registry.frameworks[FRAMEWORK] = replace(
        known, info=replace(known.info, principal="me")
    )
    counts = FrameworkCounts()
    counts.performed(ConfirmSubscription(STREAM, FRAMEWORK))
    found = dict(named_metrics(cluster.leader.state, counts))
    assert (
        found["frameworks/me/messages_received"] == found["frameworks/me/messages_processed"] == 1
    )

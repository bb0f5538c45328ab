"""`/metrics/snapshot`, computed from the metrics of `/metrics`."""

import pytest
from msgspec.structs import replace
from prometheus_client import CollectorRegistry, Histogram, Metric

from tests.harness.leader.led_cluster import (
    FRAMEWORK,
    STREAM,
    TASK,
    LedCluster,
    a_cluster_with_agent_and_framework,
    a_report,
)
from trimast.master.leader.effects import ConfirmSubscription
from trimast.master.leader.events import OffersSuppressed
from trimast.master.leader.state import LeaderState
from trimast.master.mesos.metrics import Samples, mesos_metrics, named_metrics
from trimast.master.metrics.counters import MasterMetrics
from trimast.master.metrics.frameworks import FrameworkCounts
from trimast.master.metrics.gauges import StateCollector
from trimast.master.registry.clock import ClusterMs
from trimast.master.registry.frameworks.tasks import UpdateTaskStatus
from trimast.master.registry.outcome import Applied
from trimast.model.ids import TaskKey
from trimast.model.task_lifecycle import TaskState
from trimast.replication.replicated_log import LogStatus

STATUS = LogStatus("m1", "m1", True, 1, 1, 1, 1, 1, 1)


def collect(cluster: LedCluster, leader: LeaderState | None) -> list[Metric]:
    collector = StateCollector(
        clock_ms=lambda: ClusterMs(0),
        log_status=lambda: STATUS,
        peers=list,
        registry=cluster.registry,
        leader=lambda: leader,
    )
    return list(collector.collect())


def shown(cluster: LedCluster, registry: CollectorRegistry) -> dict[str, float]:
    metrics = [*registry.collect(), *collect(cluster, cluster.leader.state)]
    return mesos_metrics(Samples(metrics), uptime_s=9.0)


def test_cluster_metrics_have_the_names_of_mesos() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task()
    cluster.next_offer()
    numbers = shown(cluster, CollectorRegistry())
    expected = {
        "master/elected": 1.0,
        "master/uptime_secs": 9.0,
        "master/slaves_active": 1.0,
        "master/slaves_inactive": 0.0,
        "master/frameworks_connected": 1.0,
        "master/tasks_running": 1.0,
        "master/outstanding_offers": 1.0,
        "master/cpus_total": 2.0,
        "master/cpus_used": 1.0,
        "master/cpus_percent": 0.5,
        "master/mem_total": 1024.0,
        "master/gpus_percent": 0.0,
        "allocator/mesos/resources/cpus/offered_or_allocated": 2.0,
    }
    assert {name: numbers[name] for name in expected} == expected


def test_finished_tasks_and_messages_are_counted() -> None:
    cluster = a_cluster_with_agent_and_framework()
    fence = cluster.running_task()
    registry = CollectorRegistry()
    metrics = MasterMetrics(registry, cluster.registry)
    cluster.report(a_report(TaskState.FAILED, 2, fence=fence))
    record = cluster.registry.tasks[TaskKey(FRAMEWORK, TASK)]
    report = a_report(TaskState.FAILED, 2, fence=fence)
    metrics.command_decided(UpdateTaskStatus(report), Applied(record, reports=(report,)))
    metrics.called("scheduler", "ACCEPT")
    numbers = shown(cluster, registry)
    assert numbers["master/tasks_failed"] == 1.0
    assert numbers["master/tasks_finished"] == 0.0
    assert numbers["master/messages_launch_tasks"] == 1.0
    assert numbers["master/messages_status_update"] == numbers["master/valid_status_updates"] == 1.0


def test_all_metrics_exist_from_the_start() -> None:
    numbers = shown(LedCluster(), CollectorRegistry())
    for name in (
        "master/dropped_messages",
        "master/event_queue_messages",
        "master/messages_kill_task",
        "master/tasks_lost",
        "registrar/state_store_ms",
        "registrar/state_store_ms/p9999",
        "allocator/event_queue_dispatches",
    ):
        assert numbers[name] == 0.0
    assert list(numbers) == sorted(numbers)


@pytest.mark.parametrize(
    ("seconds", "p50_ms", "p99_ms"),
    [
        ([], 0.0, 0.0),
        ([0.001], 5.0, 5.0),
        ([0.001] * 98 + [0.5] * 2, 5.0, 1000.0),
        ([9.0], 1e3, 1e3),
    ],
)
def test_quantiles_are_upper_bounds_of_buckets(
    seconds: list[float], p50_ms: float, p99_ms: float
) -> None:
    registry = CollectorRegistry()
    histogram = Histogram(
        "trimast_log_commit_latency_seconds", "x", buckets=(0.005, 1.0), registry=registry
    )
    for each in seconds:
        histogram.observe(each)
    samples = Samples(registry.collect())
    numbers = mesos_metrics(samples, uptime_s=0.0)
    assert numbers["registrar/state_store_ms/p50"] == p50_ms
    assert numbers["registrar/state_store_ms/p99"] == p99_ms
    assert numbers["registrar/state_store_ms/count"] == len(seconds)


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


def test_a_follower_neither_contradicts_the_leader_nor_repeats_its_totals() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.running_task()
    cluster.next_offer()
    leader = {metric.name: metric.samples for metric in collect(cluster, cluster.leader.state)}
    follower = collect(cluster, None)
    different = {
        metric.name
        for metric in follower
        if any(sample not in leader[metric.name] for sample in metric.samples)
    }
    assert different == {"trimast_master_leading"}

    snapshot = mesos_metrics(Samples(follower), uptime_s=0.0)
    assert snapshot.keys() == shown(cluster, CollectorRegistry()).keys()
    subjects = {name.partition("/")[0] for name, value in snapshot.items() if value}
    assert subjects == {"system", "registrar"}

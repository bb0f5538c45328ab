"""Computes `/metrics/snapshot` with the metric names of Mesos.

All metrics that Mesos documents are present, since monitoring tools expect them.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator
from typing import Final
from urllib.parse import quote

from prometheus_client.core import Metric

from trimast.master.leader.state import LeaderState
from trimast.master.metrics.frameworks import FrameworkCounts
from trimast.master.registry.records import FrameworkRecord, Participant
from trimast.master.views.cluster.roles import role_rows
from trimast.mesos.metrics import RESOURCES, resource_metrics, system_metrics
from trimast.model.resources import Resources, total_scalars
from trimast.model.status_update import StatusReason
from trimast.model.task_lifecycle import TaskState

_QUANTILES: Final = (
    ("p50", 0.5),
    ("p90", 0.9),
    ("p95", 0.95),
    ("p99", 0.99),
    ("p999", 0.999),
    ("p9999", 0.9999),
)
_ALIVE: Final = ("staging", "starting", "running", "killing", "unreachable")
_TERMINAL: Final = (
    "finished",
    "failed",
    "killed",
    "error",
    "lost",
    "dropped",
    "gone",
    "gone_by_operator",
)
_MESSAGES: Final = {
    "SUBSCRIBE": "register_framework",
    "TEARDOWN": "unregister_framework",
    "ACCEPT": "launch_tasks",
    "DECLINE": "decline_offers",
    "REVIVE": "revive_offers",
    "SUPPRESS": "suppress_offers",
    "KILL": "kill_task",
    "ACKNOWLEDGE": "status_update_acknowledgement",
    "RECONCILE": "reconcile_tasks",
    "REQUEST": "resource_request",
    "MESSAGE": "framework_to_executor",
    "ACKNOWLEDGE_OPERATION_STATUS": "operation_status_update_acknowledgement",
    "RECONCILE_OPERATIONS": "reconcile_operations",
}
_SUMMARY: Final = ("", "/count", "/max", "/min", *(f"/{name}" for name, _ in _QUANTILES))
_OPERATIONS: Final = (
    *("reserve", "unreserve", "create", "destroy"),
    *("grow_volume", "shrink_volume", "create_disk", "destroy_disk"),
)
_OPERATION_STATES: Final = (
    *("total", "pending", "recovering", "unreachable"),
    *("finished", "failed", "error", "dropped", "gone_by_operator"),
)
_NOT_MEASURED: Final = (
    "master/dropped_messages",
    "master/event_queue_dispatches",
    "master/event_queue_http_requests",
    "master/event_queue_messages",
    "master/invalid_executor_to_framework_messages",
    "master/messages_deactivate_framework",
    "master/messages_reregister_framework",
    "master/messages_reregister_slave",
    "master/messages_unregister_slave",
    "master/messages_update_slave",
    "master/recovery_slave_removals",
    "master/slave_removals/reason_registered",
    "master/slave_removals/reason_unregistered",
    "master/slave_shutdowns_canceled",
    "master/slave_unreachable_canceled",
    "master/http_cache_hits",
    "master/invalid_operation_status_updates",
    "master/messages_operation_status_update",
    "master/valid_operation_status_updates",
    *(f"master/operations/{kind}/{state}" for kind in _OPERATIONS for state in _OPERATION_STATES),
    *(f"master/operations/{state}" for state in _OPERATION_STATES),
    "registrar/queued_operations",
    "registrar/state_fetch_ms",
    "allocator/event_queue_dispatches",
    "allocator/mesos/event_queue_dispatches",
    *(f"allocator/mesos/allocation_run_latency_ms{part}" for part in _SUMMARY),
)
"""Metrics that Mesos documents but that have no counterpart here. They are always 0."""
_RESOURCE_METRICS: Final = {
    "cpus": ("trimast_master_cpus", 1),
    "gpus": ("trimast_master_gpus", 1),
    "mem": ("trimast_master_memory_bytes", 1024 * 1024),
    "disk": ("trimast_master_disk_bytes", 1024 * 1024),
}
"""Mesos gives memory and disk in MiB."""
_LOST: Final = {
    "source_master/reason_invalid_offers": StatusReason.INVALID_OFFERS,
    "source_master/reason_slave_removed": StatusReason.AGENT_REMOVED,
    "source_slave/reason_executor_terminated": StatusReason.EXECUTOR_TERMINATED,
}


class Samples:
    """The metrics of `/metrics` at one moment."""

    def __init__(self, metrics: Iterable[Metric]) -> None:
        self._values: dict[tuple[str, frozenset[tuple[str, str]]], float] = {}
        for metric in metrics:
            for sample in metric.samples:
                self._values[sample.name, frozenset(sample.labels.items())] = sample.value

    def get(self, name: str, **labels: str) -> float:
        """Return a sample's value, or 0 if it was never counted."""
        return self._values.get((name, frozenset(labels.items())), 0.0)

    def sum(self, name: str, **labels: str) -> float:
        """Return the sum over all other labels."""
        wanted = labels.items()
        return sum(
            value
            for (known, given), value in self._values.items()
            if known == name and wanted <= given
        )

    def buckets(self, name: str) -> list[tuple[float, float]]:
        """Return a histogram's buckets as upper bound and cumulative count."""
        found = (
            (float(dict(labels)["le"]), value)
            for (known, labels), value in self._values.items()
            if known == f"{name}_bucket"
        )
        return sorted(found)


def mesos_metrics(samples: Samples, *, uptime_s: float) -> dict[str, float]:
    """Return the snapshot of one master, without the metrics of single frameworks and roles.

    A follower of Mesos knows nothing about the cluster, and tools add up the values of all masters.
    So a follower reports 0 for everything but its process and its log, even if it has led before.
    """
    numbers = {**dict.fromkeys(_NOT_MEASURED, 0.0), **system_metrics()}
    numbers["master/elected"] = samples.get("trimast_master_leading")
    numbers["master/uptime_secs"] = uptime_s
    cluster_samples = samples if numbers["master/elected"] else Samples(())
    for compute in (_agents, _frameworks, _tasks, _resources, _messages):
        numbers.update(compute(cluster_samples))
    numbers.update(_registrar(samples))
    return {name: float(number) for name, number in sorted(numbers.items())}


_PRESENT: Final = ("active", "stopping", "rejected")
_ABSENT: Final = ("unreachable", "replaced", "stranded", "retired", "stopped", "gone")


def _agents(samples: Samples) -> Iterator[tuple[str, float]]:
    known = sum(samples.get("trimast_master_agents", state=state) for state in _PRESENT)
    connected = min(known, samples.get("trimast_master_agents_connected"))
    yield "master/slaves_connected", connected
    yield "master/slaves_disconnected", known - connected
    yield "master/slaves_active", connected
    yield "master/slaves_inactive", known - connected
    away = [samples.get("trimast_master_agents", state=state) for state in _ABSENT]
    yield "master/slaves_unreachable", sum(away)
    admitted = _decided(samples, "AdmitAgent")
    marked = _decided(samples, "MarkAgentUnreachable")
    yield "master/slave_registrations", admitted
    welcomed = samples.get("trimast_master_messages_total", kind="welcome_agent")
    yield "master/slave_reregistrations", max(0.0, welcomed - admitted)
    yield "master/slave_shutdowns_scheduled", marked
    yield "master/slave_shutdowns_completed", marked
    yield "master/slave_removals", marked
    yield "master/slave_removals/reason_unhealthy", marked
    yield "master/slave_unreachable_scheduled", marked
    yield "master/slave_unreachable_completed", marked


def _frameworks(samples: Samples) -> Iterator[tuple[str, float]]:
    known = sum(
        samples.get("trimast_master_frameworks", state=s) for s in ("active", "disconnected")
    )
    connected = min(known, samples.get("trimast_master_frameworks_connected"))
    yield "master/frameworks_connected", connected
    yield "master/frameworks_disconnected", known - connected
    yield "master/frameworks_active", connected
    yield "master/frameworks_inactive", known - connected
    yield "master/outstanding_offers", samples.get("trimast_master_offers_outstanding")
    yield "master/operator_event_stream_subscribers", samples.get("trimast_master_watchers")


def _tasks(samples: Samples) -> Iterator[tuple[str, float]]:
    for state in _ALIVE:
        yield f"master/tasks_{state}", samples.get("trimast_master_tasks", state=state)
    for state in _TERMINAL:
        yield f"master/tasks_{state}", samples.get("trimast_master_tasks_ended_total", state=state)
    for name, reason in _LOST.items():
        lost = samples.get("trimast_master_lost_updates_total", reason=reason.name.lower())
        yield f"master/task_lost/{name}", lost


def _resources(samples: Samples) -> Iterator[tuple[str, float]]:
    for name in RESOURCES:
        metric, unit = _RESOURCE_METRICS[name]
        total, used, offered = (
            samples.get(metric, of=of) / unit for of in ("total", "used", "offered")
        )
        yield from resource_metrics("master", name, total, used)
        yield f"allocator/mesos/resources/{name}/total", total
        yield f"allocator/mesos/resources/{name}/offered_or_allocated", used + offered
    yield "allocator/mesos/allocation_runs", samples.get("trimast_master_allocation_runs")
    yield from _timed(
        samples, "allocator/mesos/allocation_run_ms", "trimast_master_allocation_seconds"
    )


def _messages(samples: Samples) -> Iterator[tuple[str, float]]:
    for call, name in _MESSAGES.items():
        calls = samples.get("trimast_master_calls_total", api="scheduler", call=call)
        yield f"master/messages_{name}", calls
    reports = samples.sum("trimast_master_commands_decided_total", command="UpdateTaskStatus")
    valid = _decided(samples, "UpdateTaskStatus")
    yield "master/messages_status_update", reports
    yield "master/valid_status_updates", valid
    yield "master/invalid_status_updates", reports - valid
    acknowledged = samples.sum(
        "trimast_master_commands_decided_total", command="AcknowledgeStatusUpdate"
    )
    valid = _decided(samples, "AcknowledgeStatusUpdate")
    yield "master/valid_status_update_acknowledgements", valid
    yield "master/invalid_status_update_acknowledgements", acknowledged - valid
    name = "AcknowledgeOperation"
    acknowledged = samples.sum("trimast_master_commands_decided_total", command=name)
    valid = _decided(samples, name)
    yield "master/valid_operation_status_update_acknowledgements", valid
    yield "master/invalid_operation_status_update_acknowledgements", acknowledged - valid
    yield "master/messages_register_slave", _decided(samples, "AdmitAgent")
    authenticated = samples.sum("trimast_master_authentications_total")
    yield "master/messages_authenticate", authenticated
    yield from _executor_messages(samples)


def _executor_messages(samples: Samples) -> Iterator[tuple[str, float]]:
    def forwarded(kind: str) -> float:
        return samples.get("trimast_master_messages_total", kind=kind)

    sent = samples.get("trimast_master_calls_total", api="scheduler", call="MESSAGE")
    yield "master/valid_framework_to_executor_messages", forwarded("to_executor")
    yield (
        "master/invalid_framework_to_executor_messages",
        max(0.0, sent - forwarded("to_executor")),
    )
    yield "master/messages_executor_to_framework", forwarded("from_executor")
    yield "master/valid_executor_to_framework_messages", forwarded("from_executor")
    yield "master/messages_exited_executor", forwarded("executor_ended")


def _registrar(samples: Samples) -> Iterator[tuple[str, float]]:
    """Yield the registrar's metrics from those of the replicated log."""
    yield from _timed(samples, "registrar/state_store_ms", "trimast_log_commit_latency_seconds")
    yield "registrar/registry_size_bytes", samples.get("trimast_log_snapshot_bytes")
    yield "registrar/log/recovered", 1.0
    yield "registrar/log/ensemble_size", samples.get("trimast_log_members")


def _timed(samples: Samples, metric: str, name: str) -> Iterator[tuple[str, float]]:
    """Yield a timer's metrics from the histogram `name`, which is in seconds."""
    count = samples.get(f"{name}_count")
    mean_ms = 0.0
    if count:
        mean_ms = 1000 * samples.get(f"{name}_sum") / count
    yield metric, mean_ms
    yield f"{metric}/count", count
    buckets = samples.buckets(name)
    for quantile, part in (*_QUANTILES, ("min", 0.0), ("max", 1.0)):
        yield f"{metric}/{quantile}", 1000 * _quantile(buckets, part)


def _decided(samples: Samples, command: str) -> float:
    return samples.get("trimast_master_commands_decided_total", command=command, outcome="applied")


def _quantile(buckets: list[tuple[float, float]], part: float) -> float:
    """Return the upper bound of the quantile's bucket, or the lower bound of the last bucket."""
    if not buckets:
        return 0.0
    wanted = part * buckets[-1][1]
    below = 0.0
    for end, count in buckets:
        if count >= wanted and count:
            if end == float("inf"):
                return below
            return end
        below = end
    return 0.0


_COUNTED: Final = {
    "calls": (
        *("subscribe", "teardown", "accept", "decline", "revive", "kill", "shutdown"),
        *("acknowledge", "reconcile", "message", "request", "suppress", "update_framework"),
        *("accept_inverse_offers", "decline_inverse_offers"),
        *("acknowledge_operation_status", "reconcile_operations"),
    ),
    "events": (
        *("subscribed", "offers", "rescind", "update", "message", "failure", "error", "heartbeat"),
        *("inverse_offers", "rescind_inverse_offer", "update_operation_status"),
    ),
    "operations": (
        *("launch", "launch_group", "reserve", "unreserve", "create", "destroy"),
        *("grow_volume", "shrink_volume", "create_disk", "destroy_disk"),
    ),
    "offers": ("sent", "accepted", "declined", "rescinded"),
    "tasks/terminal": (
        *("task_finished", "task_failed", "task_killed", "task_error", "task_lost"),
        *("task_dropped", "task_gone", "task_gone_by_operator"),
    ),
}
_WITH_A_SUM: Final = {"calls", "events", "operations"}
_ACTIVE: Final = tuple(state for state in TaskState if not state.is_terminal)


def named_metrics(leader: LeaderState, counts: FrameworkCounts) -> Iterator[tuple[str, float]]:
    """Yield these metrics. `counts` covers the time since this master became leader."""
    wanting = set(leader.allocator.order.wanting)
    completed = leader.registry.completed_frameworks.values()
    known = (framework for framework in completed if counts.of(framework.framework_id))
    frameworks = (*leader.registry.frameworks.values(), *known)
    for framework in frameworks:
        yield from _framework_metrics(leader, framework, counts, wanting)
    yield from _principal_metrics(frameworks, counts)
    yield from _role_metrics(leader)
    for name, number in counts.ends.items():
        yield f"master/{name}", float(number)


def _framework_metrics(
    leader: LeaderState,
    framework: FrameworkRecord,
    counts: FrameworkCounts,
    wanting: Collection[Participant],
) -> Iterator[tuple[str, float]]:
    framework_id = framework.framework_id
    prefix = f"master/frameworks/{quote(framework.info.name, safe='')}/{framework_id}"
    yield f"{prefix}/subscribed", float(framework_id in leader.frameworks.stream_of)
    known = counts.of(framework_id)
    for kind, names in _COUNTED.items():
        numbers = [known[f"{kind}/{name}"] for name in names]
        if kind in _WITH_A_SUM:
            yield f"{prefix}/{kind}", float(sum(numbers))
        for name, number in zip(names, numbers, strict=True):
            yield f"{prefix}/{kind}/{name}", float(number)
    states = leader.registry.states_of.get(framework_id, Counter[TaskState]())
    for state in _ACTIVE:
        yield f"{prefix}/tasks/active/task_{state}", float(states[state])
    for role in framework.info.roles:
        is_suppressed = Participant(framework_id, role) not in wanting
        yield f"{prefix}/roles/{role}/suppressed", float(is_suppressed)


def _principal_metrics(
    frameworks: Iterable[FrameworkRecord], counts: FrameworkCounts
) -> Iterator[tuple[str, float]]:
    """Yield the metrics per principal. Without rate limits, every received call is processed."""
    calls = Counter[str]()
    for framework in frameworks:
        if framework.info.principal:
            known = counts.of(framework.framework_id)
            calls[framework.info.principal] += sum(known[f"calls/{n}"] for n in _COUNTED["calls"])
    for principal, number in calls.items():
        for what in ("received", "processed"):
            yield f"frameworks/{principal}/messages_{what}", float(number)


def _role_metrics(leader: LeaderState) -> Iterator[tuple[str, float]]:
    total = total_scalars(agent.info.resources for agent in leader.registry.agents.values())
    filters = leader.allocator.filters.by_role()
    for row in role_rows(leader.registry, leader):
        name = row.settings.name
        quota = f"allocator/mesos/quota/roles/{name}/resources"
        yield f"allocator/mesos/roles/{name}/shares/dominant", _share(row.allocated, total)
        yield f"allocator/mesos/offer_filters/roles/{name}/active", float(filters[name])
        for resource, milli in row.consumed.scalars:
            yield f"{quota}/{resource}/consumed", milli / 1000
        for bound, amounts in (
            ("guarantee", row.settings.guarantee),
            ("limit", row.settings.limit),
        ):
            for amount in amounts.each:
                yield f"{quota}/{amount.name}/{bound}", amount.milli / 1000
        used = row.allocated + row.offered
        for amount in row.settings.guarantee.each:
            yield (
                f"{quota}/{amount.name}/offered_or_allocated",
                used.scalar_milli(amount.name) / 1000,
            )


def _share(held: Resources, total: Resources) -> float:
    """Return the dominant share: the largest fraction of any one resource."""
    parts = ((milli, total.scalar_milli(name)) for name, milli in held.scalars)
    return max((milli / limit for milli, limit in parts if limit), default=0.0)

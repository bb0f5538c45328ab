"""Computes `/metrics/snapshot` of an agent: the metrics that Mesos documents."""

import shutil
from collections import Counter
from collections import Counter as Tally
from collections.abc import Callable
from pathlib import Path
from typing import Final

from prometheus_client import CollectorRegistry

from trimast.agent.core.state import AgentState
from trimast.agent.core.tasks.task import Phase
from trimast.agent.mesos.inventory import framework_ids, resources_in
from trimast.mesos.metrics import RESOURCES, resource_metrics, system_metrics
from trimast.model.task_lifecycle import TERMINAL_STATES, TaskState

_LIVE: Final = (TaskState.STAGING, TaskState.STARTING, TaskState.RUNNING, TaskState.KILLING)
_NOT_MEASURED: Final = (
    "containerizer/mesos/container_destroy_errors",
    "containerizer/fetcher/cache_size_total_bytes",
    "containerizer/mesos/provisioner/bind/remove_rootfs_errors",
    "containerizer/mesos/provisioner/remove_container_errors",
    "gc/path_removals_failed",
    "gc/path_removals_pending",
    "gc/path_removals_succeeded",
    "resource_provider_manager/events/disconnect",
    "resource_provider_manager/events/subscribe",
    "resource_provider_manager/subscribed",
    "slave/container_launch_errors",
    "slave/executors_preempted",
    "slave/invalid_framework_messages",
    "slave/invalid_status_updates",
    "slave/recovery_errors",
    "slave/recovery_time_secs",
    "slave/tasks_gone",
    "slave/valid_framework_messages",
)
"""Metrics that Mesos documents but Trimast does not measure. They are always 0."""


class MetricsSnapshot:
    """The source of `/metrics/snapshot`.

    Args:
        registry: The counters of `/metrics`.
        sandbox_age_max_s: How long the sandboxes of terminated tasks are kept.
        now_s: A monotonic clock.
    """

    def __init__(
        self,
        state: AgentState,
        work_dir: Path,
        registry: CollectorRegistry,
        *,
        sandbox_age_max_s: float,
        now_s: Callable[[], float],
    ) -> None:
        self._state = state
        self._work_dir = work_dir
        self._registry = registry
        self._sandbox_age_max_s = sandbox_age_max_s
        self._now_s = now_s
        self._start_s = now_s()

    def take(self) -> dict[str, float]:
        disk = shutil.disk_usage(self._work_dir)
        if disk.total:
            used_share = disk.used / disk.total
        else:
            used_share = 0.0
        return {
            **dict.fromkeys(_NOT_MEASURED, 0.0),
            "slave/uptime_secs": self._now_s() - self._start_s,
            **self._fetcher(),
            "slave/registered": float(self._state.is_registered),
            "slave/frameworks_active": float(len(framework_ids(self._state))),
            "slave/valid_status_updates": self._count("reports_sent"),
            "slave/executor_directory_max_allowed_age_secs": self._sandbox_age_max_s,
            "slave/work_dir_disk_used_percent": used_share,
            **self._tasks(),
            **self._executors(),
            **self._resources(),
            **system_metrics(),
        }

    def _count(self, name: str, **labels: str) -> float:
        return self._registry.get_sample_value(f"trimast_agent_{name}_total", labels) or 0.0

    def _fetcher(self) -> dict[str, float]:
        cached = self._registry.get_sample_value("trimast_agent_fetch_cache_bytes")
        fetched = self._count("fetches", result="fetched")
        failed = self._count("fetches", result="failed")
        return {
            "containerizer/fetcher/cache_size_used_bytes": cached or 0.0,
            "containerizer/fetcher/task_fetches_succeeded": fetched,
            "containerizer/fetcher/task_fetches_failed": failed,
        }

    def _tasks(self) -> dict[str, float]:
        live = Counter(task.state for task in self._state.tasks.values() if task.is_live)
        ended = {s: self._count("task_ends", state=s.value) for s in sorted(TERMINAL_STATES)}
        return {
            f"slave/tasks_{state.value}": float(number)
            for state, number in ({state: live[state] for state in _LIVE} | ended).items()
        }

    def _executors(self) -> dict[str, float]:
        executors = self._state.executors.values()
        ending = sum(executor.ending is not None for executor in executors)
        running = sum(
            executor.phase is Phase.RUNNING and executor.ending is None for executor in executors
        )
        return {
            "slave/executors_registering": float(len(executors) - ending - running),
            "slave/executors_running": float(running),
            "slave/executors_terminating": float(ending),
            "slave/executors_terminated": self._count("executors", what="ended"),
        }

    def _resources(self) -> dict[str, float]:
        total = self._state.info.resources
        used_milli = milli_in_use(self._state)
        found: dict[str, float] = {}
        for name in RESOURCES:
            amounts = total.scalar_milli(name) / 1000, used_milli[name] / 1000
            found.update(resource_metrics("slave", name, *amounts))
        return found


def milli_in_use(state: AgentState) -> Tally[str]:
    """Return the resources requested by running tasks and executors, in thousandths."""
    requests = Tally(
        task.metadata.resources for task in state.tasks.values() if task.holds_resources
    )
    # Equal requests are parsed once.
    shares = [(resources_in(text), count) for text, count in requests.items()]
    shares += [(executor.metadata.info.resources, 1) for executor in state.executors.values()]
    used: Tally[str] = Tally()
    for share, count in shares:
        for name, milli in share.amounts.scalars:
            used[name] += milli * count
    return used

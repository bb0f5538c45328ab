"""Metrics of the total resource usage of an agent's tasks."""

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping
from typing import Any, Final

from prometheus_client.core import CounterMetricFamily, GaugeMetricFamily, Metric
from prometheus_client.registry import Collector

from agent.edge.containerizer.usage import TaskUsage

SAMPLE_INTERVAL_S: Final = 10.0
UNSCRAPED_ROUNDS_MAX: Final = 6
"""After this many rounds without a scrape, only every nth round takes a sample."""


class UsageMetrics(Collector):
    """A collector that samples in the background, so that a scrape never waits for the launcher.

    A sample is at most `SAMPLE_INTERVAL_S` old. Without recent scrapes it may be a minute old,
    because each sample reads several files for each task.

    Args:
        isolated: Returns whether tasks have cgroups.
    """

    def __init__(self, isolated: Callable[[], bool]) -> None:
        self._isolated = isolated
        self._sample: tuple[TaskUsage, ...] = ()
        self._previous: Mapping[Any, TaskUsage] | None = None
        self._cpu_s = self._throttled_s = 0.0
        self._unscraped_rounds = UNSCRAPED_ROUNDS_MAX

    async def keep_sampling(self, usage: Callable[[], Awaitable[Mapping[Any, TaskUsage]]]) -> None:
        while True:
            if self._isolated() and self._should_sample():
                self.take(await usage())
            await asyncio.sleep(SAMPLE_INTERVAL_S)

    def _should_sample(self) -> bool:
        unseen, self._unscraped_rounds = self._unscraped_rounds, self._unscraped_rounds + 1
        return unseen < UNSCRAPED_ROUNDS_MAX or unseen % UNSCRAPED_ROUNDS_MAX == 0

    def take(self, usage: Mapping[Any, TaskUsage]) -> None:
        """Add what each task has used since the last sample.

        The first sample only sets the baseline: after a restart of the agent, tasks may have used
        hours of CPU time, which would look like a sudden load.
        """
        if self._previous is not None:
            for key, now in usage.items():
                before = self._previous.get(key)
                self._cpu_s += _cpu_s(now) - (_cpu_s(before) if before else 0.0)
                self._throttled_s += now.throttled_s - (before.throttled_s if before else 0.0)
        self._sample = tuple(usage.values())
        if usage or self._previous is None:  # The usage is also empty if the launcher timed out.
            self._previous = usage

    def collect(self) -> Iterable[Metric]:
        self._unscraped_rounds = 0
        used = self._sample
        for name, description, value in (
            ("isolated", "1 if cgroups limit tasks to their resources.", self._isolated()),
            ("cgroups", "Running tasks that have a cgroup.", len(used)),
            ("tasks_rss_bytes", "Memory of the processes of all tasks.", _sum(used, "rss_bytes")),
            (
                "tasks_mem_bytes",
                "Memory of all tasks, including page cache.",
                _sum(used, "mem_bytes"),
            ),
            ("tasks_pids", "Processes and threads of all tasks.", _sum(used, "pids")),
        ):
            yield GaugeMetricFamily(f"trimast_agent_{name}", description, value=float(value))
        for name, description, value in (
            ("tasks_cpu_seconds", "CPU time that tasks have used.", self._cpu_s),
            (
                "tasks_throttled_seconds",
                "Time that tasks had to wait because their CPU quota was used up.",
                self._throttled_s,
            ),
        ):
            yield CounterMetricFamily(f"trimast_agent_{name}", description, value=value)


def _cpu_s(usage: TaskUsage) -> float:
    return usage.cpu_user_s + usage.cpu_system_s


def _sum(used: Iterable[TaskUsage], name: str) -> float:
    return float(sum(getattr(each, name) for each in used))

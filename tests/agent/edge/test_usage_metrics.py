"""Usage is sampled less often while it is not scraped."""

import asyncio
from collections.abc import Mapping
from contextlib import suppress

from prometheus_client import CollectorRegistry

from agent.edge.containerizer.usage import TaskUsage
from agent.edge.usage_metrics import SAMPLE_INTERVAL_S, UNSCRAPED_ROUNDS_MAX, UsageMetrics
from tests.virtual_time_loop import run_in_virtual_time

ROUNDS = 60


def samples_taken(*, scraped_each: int | None) -> int:
    """The number of samples in `rounds`, of which each `scraped_every`th is scraped."""
    taken = 0
    metrics = UsageMetrics(lambda: True)

    async def usage() -> Mapping[int, TaskUsage]:
        nonlocal taken
        taken += 1
        return {}

    async def main() -> None:
        keeping = asyncio.create_task(metrics.keep_sampling(usage))
        for number in range(ROUNDS):
            await asyncio.sleep(SAMPLE_INTERVAL_S)
            if scraped_each is not None and number % scraped_each == 0:
                list(metrics.collect())
        keeping.cancel()
        with suppress(asyncio.CancelledError):
            await keeping

    run_in_virtual_time(main())
    return taken


def used(cpu_s: float) -> TaskUsage:
    return TaskUsage(cpu_s, 0.0, 0.0, 0, 0, 0, 0, 0, 0.0)


def test_cpu_time_is_kept_when_tasks_end() -> None:
    metrics = UsageMetrics(lambda: True)
    registry = CollectorRegistry()
    registry.register(metrics)
    totals = []
    for sample in ({1: used(900)}, {1: used(901), 2: used(5)}, {}, {1: used(903)}, {3: used(1)}):
        metrics.take(sample)
        totals.append(registry.get_sample_value("trimast_agent_tasks_cpu_seconds_total"))
    assert totals == [0, 6, 6, 8, 9], "tasks of an earlier run of the agent are no sudden load"


def test_regular_scrapes_get_a_recent_sample() -> None:
    assert samples_taken(scraped_each=3) >= ROUNDS - 1


def test_without_scrapes_samples_are_rare() -> None:
    assert ROUNDS // UNSCRAPED_ROUNDS_MAX <= samples_taken(scraped_each=None) <= ROUNDS // 3

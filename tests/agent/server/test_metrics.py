import asyncio
from collections.abc import Mapping
from contextlib import suppress

from prometheus_client import CollectorRegistry

from tests.harness.agent.one_agent import agent_with_running_task, new_agent
from tests.harness.virtual_time_loop import run_in_virtual_time
from trimast.agent.core.log_effects import OrderRefusal
from trimast.agent.runtime.usage import TaskUsage
from trimast.agent.server.metrics import (
    SAMPLE_INTERVAL_S,
    UNSCRAPED_ROUNDS_MAX,
    AgentMetrics,
    UsageMetrics,
)


def test_gauges_have_the_current_values() -> None:
    registry = CollectorRegistry(auto_describe=True)
    AgentMetrics(registry, agent_with_running_task().state)
    value = registry.get_sample_value
    assert value("trimast_agent_tasks", {"state": "running"}) == 1
    assert value("trimast_agent_tasks", {"state": "finished"}) == 0
    assert value("trimast_agent_link_up") == 1
    assert value("trimast_agent_reports_unacknowledged") == 2
    assert value("trimast_agent_epoch_seen") == 3
    assert value("trimast_agent_cpus", {"of": "used"}) == 0.1


def test_every_counter_exists_from_the_start() -> None:
    registry = CollectorRegistry(auto_describe=True)
    AgentMetrics(registry, new_agent().state)
    value = registry.get_sample_value
    for reason in OrderRefusal:
        assert value("trimast_agent_orders_refused_total", {"reason": reason}) == 0
    assert value("trimast_agent_task_ends_total", {"state": "finished"}) == 0
    assert value("trimast_agent_launches_total") == 0
    assert value("trimast_agent_executors_total", {"what": "ended"}) == 0
    assert value("trimast_agent_executors_held") == 0
    assert value("trimast_agent_commands_total", {"result": "not_run"}) == 0
    probe = {"kind": "http", "of": "health", "result": "unhealthy"}
    assert value("trimast_agent_probes_total", probe) == 0
    assert value("trimast_agent_link_up") == 0
    assert value("trimast_agent_journal_fsync_seconds_count") == 0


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
        keeping = asyncio.create_task(metrics.keep_sampling(usage, lambda *_: None))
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


def test_cpu_time_is_kept_when_tasks_exit() -> None:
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

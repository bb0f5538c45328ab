"""A leader decides the same at the same moments, whatever its wall clock does."""

from collections.abc import Callable
from random import Random

import pytest

from tests.harness.leader.fleet_cluster import FleetCluster
from tests.harness.leader.led_cluster import AGENT
from tests.harness.leader.random_cluster import RandomRun
from trimast.master.leader.jobs import cron
from trimast.master.registry.cluster.agents import DrainAgent
from trimast.master.registry.command import Entry
from trimast.master.registry.records import Drain
from trimast.model.task_lifecycle import TaskState
from trimast.model.units import DAY_MS

TRUE_MS = 10_000 * DAY_MS
"""An offset for all wall clocks, so that none shows a time before 1970."""


def generate_error_ms(random: Random) -> int:
    limit_ms = random.choice([5_000, 60_000, DAY_MS, TRUE_MS])
    return TRUE_MS + random.randint(-limit_ms, limit_ms)


def list_decisions(log: list[Entry]) -> list[tuple[int, str]]:
    return [(entry.at_ms - entry.skew_ms, type(entry.command).__name__) for entry in log]


class SkewedRun(RandomRun):
    def _settle(self, wait_ms: int) -> None:
        self.cluster.set_clock(generate_error_ms(Random(self.cluster.now_ms)))
        super()._settle(wait_ms)


@pytest.mark.parametrize(
    "seed", [0, 1, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(2, 30))]
)
def test_random_jobs_start_alike(seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(cron, "last_due_ms", lambda *_, **__: None)  # Cron follows the calendar.
    plain = RandomRun(seed)
    skewed = SkewedRun(seed)
    assert skewed.run() == plain.run()
    assert list_decisions(skewed.cluster.log) == list_decisions(plain.cluster.log)


def crash_loop(cluster: FleetCluster, step: int) -> None:
    if step == 0:
        cluster.connect(AGENT)
        cluster.submit(service=True)
    cluster.end(*cluster.all_running, state=TaskState.FAILED)


def drain(cluster: FleetCluster, step: int) -> None:
    if step == 0:
        cluster.connect(AGENT)
        cluster.submit()
        deadline_ms = cluster.leader.state.clock_ms(cluster.now_ms) + 50_000
        cluster.decide(DrainAgent(AGENT, Drain(deadline_ms)))


def lost_agent(cluster: FleetCluster, step: int) -> None:
    if step == 0:
        cluster.connect(AGENT)
        cluster.submit(lost_after="50s")
        cluster.connect("spare")
        cluster.disconnect(AGENT)


def stuck_update(cluster: FleetCluster, step: int) -> None:
    if step == 0:
        cluster.connect(AGENT)
        cluster.submit(service=True)
        cluster.submit(service=True, command="new", update={"progress_deadline": "50s"})
    cluster.end(*cluster.killed, state=TaskState.KILLED)


def machines_that_never_boot(cluster: FleetCluster, step: int) -> None:
    if step == 0:
        cluster.set_pool(boot_timeout="20s", min=1)
    cluster.finish_hooks()


def machine_with_results(cluster: FleetCluster, step: int) -> None:
    if step == 0:
        cluster.set_pool(keep_results="50s")
        cluster.submit(outputs=["out"])
        cluster.wait(10_000)
        cluster.deliver()
    cluster.end(*cluster.all_running)


@pytest.mark.parametrize("seed", range(2))
@pytest.mark.parametrize(
    "act",
    [crash_loop, drain, lost_agent, stuck_update, machines_that_never_boot, machine_with_results],
)
def test_deadlines_expire_alike(act: Callable[[FleetCluster, int], None], seed: int) -> None:
    def run(*, has_wrong_clocks: bool) -> list[tuple[int, str]]:
        random = Random(seed)
        cluster = FleetCluster()
        for step in range(20):
            error_ms = generate_error_ms(random)
            if has_wrong_clocks:
                cluster.set_clock(error_ms)
            if random.random() < 0.2:
                links = list(cluster.leader.state.agents.links.values())
                cluster.calls.clear()  # Hooks end with their leader.
                cluster.elect()
                for link in links:
                    cluster.connect(link.agent_id, link.info)
            act(cluster, step)
            cluster.wait(5_000)
        return list_decisions(cluster.log)

    expected = run(has_wrong_clocks=False)
    moments = [at_ms for at_ms, kind in expected if kind != "BeginEpoch"]
    assert moments[-1] - moments[0] >= 40_000, "a deadline has expired"
    assert run(has_wrong_clocks=True) == expected

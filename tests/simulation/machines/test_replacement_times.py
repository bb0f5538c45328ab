"""The times that docs/explanations/failover.md promises, with the default settings."""

from typing import Any, Final

import pytest

from tests.simulation.machines.cluster import (
    BOOT_MS,
    ELECTION_MS,
    FOREVER,
    SETTINGS,
    SimulatedMachines,
)
from tests.simulation.machines.machine import Machine
from trimast.model.task_lifecycle import TaskState

SEEDS: Final = range(3)
START_MS: Final = 1_000
"""Two commits, an order, and the agent's write."""


def start_service(cluster: SimulatedMachines, **fields: Any) -> tuple[Machine, int]:
    """Return the machine of a new service, and its `lost_after` in milliseconds."""
    name = cluster.submit("web", FOREVER, service=True, **fields)
    cluster.until(lambda: cluster.started_ms)
    cluster.wait(cluster.world.random.randint(1_000, 3_000))
    [host] = [machine for machine in cluster.machines if machine.processes.running]
    lost_after_ms = cluster.registry.jobs.records[name].info.policy.lost_after_ms
    assert lost_after_ms is not None
    return host, lost_after_ms


def time_replacement_ms(cluster: SimulatedMachines) -> int:
    began_ms = cluster.world.now_ms
    cluster.until(lambda: "web.0.1" in cluster.started_ms, 120_000)
    return cluster.started_ms["web.0.1"] - began_ms


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("failovers_ms", [(), (0,), (0, 4_000, 8_000)], ids=str)
def test_failovers_do_not_delay_a_replacement(seed: int, failovers_ms: tuple[int, ...]) -> None:
    cluster = SimulatedMachines(seed, 3)
    host, lost_after_ms = start_service(cluster)
    cluster.keepalive_ms = 0  # The leader of a small cluster presumes no dead machine.
    cluster.cut_power(host)
    for delay_ms in failovers_ms:
        cluster.world.after(delay_ms, cluster.kill_leader)
    took_ms = time_replacement_ms(cluster)
    assert took_ms >= lost_after_ms - SETTINGS.agent_ping_ms
    assert took_ms <= lost_after_ms + SETTINGS.tick_ms + START_MS


@pytest.mark.parametrize("seed", SEEDS)
def test_a_failover_replaces_nothing_however_impatient_the_job_is(seed: int) -> None:
    cluster = SimulatedMachines(seed, 3)
    host, _ = start_service(cluster, lost_after="1s")
    for _ in range(5):
        cluster.kill_leader()
        cluster.wait(ELECTION_MS + cluster.world.random.randint(0, 4_000))
    assert list(cluster.started_ms) == ["web.0.0"]
    assert not host.killed


@pytest.mark.parametrize("seed", SEEDS)
def test_the_task_of_a_framework_is_unreachable_in_time_despite_failovers(seed: int) -> None:
    cluster = SimulatedMachines(seed, 1)
    [machine] = cluster.machines
    machine.processes.last_forever = True
    cluster.framework.has_whims = False
    cluster.framework.wanted = 1
    cluster.until(lambda: TaskState.RUNNING in cluster.framework.states.values())
    cluster.keepalive_ms = 0  # The leader of a small cluster presumes no dead machine.
    cluster.cut_power(machine)
    for delay_ms in (0, 10_000, 20_000):
        cluster.world.after(delay_ms, cluster.kill_leader)
    [agent_id] = cluster.registry.agents
    within_ms = SETTINGS.agent_timeout_ms + ELECTION_MS + 2 * SETTINGS.tick_ms
    cluster.until(lambda: not cluster.registry.agents[agent_id].is_reachable, within_ms)


@pytest.mark.parametrize("seed", SEEDS)
def test_an_announced_stop_moves_a_service_at_once(seed: int) -> None:
    cluster = SimulatedMachines(seed, 2)
    host, _ = start_service(cluster)
    host.announce_stop()
    assert time_replacement_ms(cluster) <= 2 * START_MS
    assert not host.processes.running


@pytest.mark.parametrize("seed", SEEDS)
@pytest.mark.parametrize("is_announced", [False, True])
def test_the_only_machine_of_a_pool_is_replaced(seed: int, is_announced: bool) -> None:
    cluster = SimulatedMachines(seed, 0)
    cluster.add_pool(machines_max=1)
    host, lost_after_ms = start_service(cluster)
    within_ms = BOOT_MS + 5_000
    if is_announced:
        host.announce_stop()
    else:
        cluster.cut_power(host)
        within_ms += lost_after_ms
    assert time_replacement_ms(cluster) <= within_ms


@pytest.mark.parametrize("seed", SEEDS)
def test_a_dead_machine_in_standby_costs_at_most_the_keepalive_time(seed: int) -> None:
    cluster = SimulatedMachines(seed, 3)
    host, lost_after_ms = start_service(cluster)
    cluster.cut_power(host)
    for delay_ms in (0, 4_000):
        cluster.world.after(delay_ms, cluster.kill_leader)
    assert time_replacement_ms(cluster) <= lost_after_ms + cluster.keepalive_ms + START_MS

"""The work of a dead machine is replaced in time, whatever happens to the leader."""

import time

from tests.harness.conditions import eventually
from tests.harness.machines.cluster import MachineCluster
from tests.harness.machines.machine import Machine

FAILOVERS_MAX = 10


def replacement_time_s(cluster: MachineCluster, victim: Machine, name: str) -> float:
    """Cut the power under a service with default settings, and then repair the cluster."""
    service = cluster.submit(name, service=True, count=3)
    cluster.wait_until(lambda: service.progress.running == 3, "the service runs")
    cluster.records.wait_for("start", name, 3)
    assert victim.name in {start.machine for start in cluster.records.of("start", name)}
    died_s = time.time()
    victim.cut_power()
    replacement = cluster.records.wait_for("start", name, 4, within_s=120)
    # The deadline of the service has caused the replacement, not the later one of the agent.
    assert "unreachable" not in cluster.agents_at(victim).values()
    victim.boot()
    cluster.wait_for_agent(victim)
    service.cancel()
    cluster.wait_until(lambda: cluster.status().code == 0, "the cluster is healthy")
    return replacement.time_s - died_s


def test_a_machine_that_dies_with_the_leader_is_replaced(cluster: MachineCluster) -> None:
    cluster.start(masters=3)
    for machine in cluster.masters:
        cluster.join(machine)
    follower = next(machine for machine in cluster.masters if machine is not cluster.leader())
    alone_s = replacement_time_s(cluster, follower, "alone")
    with_leader_s = replacement_time_s(cluster, cluster.leader(), "with-leader")
    ratio = with_leader_s / alone_s
    print(f"replaced after {alone_s:.1f} s, with the leader {with_leader_s:.1f} s: {ratio:.2f} x")


def test_further_failovers_do_not_restart_the_wait(cluster: MachineCluster) -> None:
    lost_after_s = 20
    cluster.start(masters=3)
    victim = cluster.add_agent()
    cluster.submit("service", service=True, lost_after=f"{lost_after_s}s")
    cluster.records.wait_for("start", "service")
    cluster.add_agent()
    died_s = time.time()
    victim.cut_power()
    # No master leads for as long as `lost_after`, so a wait that restarts would never finish.
    for _ in range(FAILOVERS_MAX):
        leader = cluster.leader()
        leader.cut_power()
        cluster.leader()
        leader.boot()
        leader.wait_for_unit("trimast-master")
        if eventually(lambda: len(cluster.records.of("start", "service")) == 2, within_s=4):
            break
    starts = cluster.records.of("start", "service")
    assert len(starts) == 2, f"not replaced after {FAILOVERS_MAX} failovers"
    # The wait begins with the last message of the agent, shortly before its death.
    assert starts[1].time_s >= died_s + lost_after_s / 1.2


def test_tasks_that_are_never_replaced_do_not_engage_the_brake(cluster: MachineCluster) -> None:
    cluster.start(has_short_timeouts=True)
    second = cluster.add_agent()
    cluster.submit("service", service=True, lost_after="5s")
    cluster.records.wait_for("start", "service")
    first = cluster.add_agent()
    cluster.submit("once", at_most_once=True, count=2, max_per_agent=1)
    cluster.records.wait_for("start", "once", 2)
    survivor = cluster.add_agent()
    first.cut_power()
    cluster.wait_for_agent(first, "unreachable")
    second.cut_power()
    assert cluster.records.wait_for("start", "service", 2, within_s=20).machine == survivor.name
    assert len(cluster.records.of("start", "once")) == 2

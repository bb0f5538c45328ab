"""A pool replaces a machine that has stopped or died, without waiting for the boot timeout."""

import dataclasses
from typing import Any

from tests.harness.leader.fleet_cluster import FleetCluster
from tests.harness.leader.led_cluster import SETTINGS
from trimast.master.leader.pools.machines import SETTLE_MS
from trimast.model.agent_link import StopAnnounced
from trimast.model.task_lifecycle import TaskState


def full_pool(**fields: Any) -> FleetCluster:
    """Return a cluster whose pool has its only machine, which runs a job."""
    cluster = FleetCluster(settings=dataclasses.replace(SETTINGS, token_key=lambda: b"key"))
    cluster.set_pool(max=1, boot_timeout="12h", keep_results="1h")
    cluster.wait(SETTLE_MS)
    cluster.submit(**fields)
    cluster.wait(2_000)
    cluster.deliver()
    assert cluster.all_running == ["job.0.0"]
    return cluster


def run_hooks(cluster: FleetCluster, seconds: int) -> list[str]:
    actions: list[str] = []
    for _ in range(seconds):
        cluster.wait(1_000)
        actions += [action for action, _ in cluster.finish_hooks()]
    return actions


def stop_machine(cluster: FleetCluster, task_state: TaskState) -> None:
    [link] = cluster.leader.state.agents.links.values()
    cluster.feed(StopAnnounced(link.link_id))
    cluster.end("job.0.0", state=task_state)
    cluster.disconnect(link.agent_id)


def test_the_only_machine_of_a_pool_is_replaced_soon_after_it_dies() -> None:
    cluster = full_pool(service=True)
    [machine_id] = cluster.running
    cluster.disconnect(machine_id)
    assert run_hooks(cluster, 10) == []
    assert not cluster.leader.state.brake.is_engaged
    assert sorted(run_hooks(cluster, 10)) == ["create", "delete"]


def test_a_silent_machine_is_kept_for_a_task_that_is_never_replaced() -> None:
    cluster = full_pool(at_most_once=True)
    [machine_id] = cluster.running
    cluster.disconnect(machine_id)
    assert run_hooks(cluster, 40) == []


def test_a_stopped_machine_is_replaced_at_once() -> None:
    cluster = full_pool()
    stop_machine(cluster, TaskState.LOST)
    assert sorted(run_hooks(cluster, 7)) == ["create", "delete"]


def test_results_keep_a_stopped_machine_until_work_waits() -> None:
    cluster = full_pool()
    stop_machine(cluster, TaskState.FINISHED)
    assert run_hooks(cluster, 7) == []
    cluster.submit(name="later")
    assert "delete" in run_hooks(cluster, 3)

"""A restored registry is newer than anything that the lost cluster has shown to clients."""

from dataclasses import replace

from tests.harness.leader.led_cluster import (
    AGENT,
    AGENT_INFO,
    FRAMEWORK,
    LINK,
    TASK,
    LedCluster,
    a_cluster_with_agent_and_framework,
    a_report,
    a_task,
    a_welcome,
    orders_in,
)
from trimast.master.leader.effects import LeaderEffect, SendOrder
from trimast.master.registry.cluster.restore import begin_restored_cluster
from trimast.master.registry.records import TaskRecord
from trimast.master.registry.snapshot import RegistrySnapshot, capture
from trimast.master.registry.state import RegistryState
from trimast.mesos.zookeeper.nodes import GROUP, nodes_for
from trimast.model.agent import HeldTask, inventory_digest
from trimast.model.agent_link import (
    AgentRejected,
    Hello,
    Inventory,
    KillTask,
    ReportsTaken,
    StatusReports,
)
from trimast.model.ids import TaskId, TaskKey
from trimast.model.task_lifecycle import TaskState

NOW_MS = 1_800_000_000_000
SEEN_AFTER_THE_BACKUP = 500
"""Failovers of the lost cluster after the backup."""


def restored(snapshot: RegistrySnapshot) -> LedCluster:
    """A leader of the restored cluster."""
    begun = begin_restored_cluster(snapshot, NOW_MS)
    state = RegistryState(begun.header.epoch, begun.header.leader_id)
    state.agents = {each.agent_id: each for each in begun.agents}
    state.frameworks = {each.framework_id: each for each in begun.frameworks}
    for task in begun.tasks:
        state.index_task(task)
    state.used = dict(begun.used)
    return LedCluster(registry=state, index=1_000_000_000)


def a_backup(task_state: TaskState = TaskState.RUNNING, sequence: int = 1) -> RegistrySnapshot:
    cluster = a_cluster_with_agent_and_framework()
    task = TaskRecord(FRAMEWORK, a_task(), 4, 7, task_state, sequence=sequence)
    cluster.registry.add_task(task)
    return capture(cluster.registry)


def come(cluster: LedCluster, *held: HeldTask) -> list[LeaderEffect]:
    epoch_seen = SEEN_AFTER_THE_BACKUP
    hello = Hello(LINK, AGENT, AGENT_INFO, inventory_digest(held), epoch_seen)
    effects = list(cluster.feed(hello))
    if SendOrder(LINK, a_welcome(AGENT, send_inventory=True, ping_ms=2_000)) in effects:
        effects += cluster.feed(Inventory(LINK, held))
    return effects


def test_agents_with_newer_epochs_than_the_backup_can_connect() -> None:
    snapshot = a_backup()
    agents = {agent.agent_id: agent for agent in snapshot.agents}
    without = LedCluster(registry=RegistryState(epoch=snapshot.header.epoch, agents=agents))
    assert orders_in(come(without), AgentRejected)
    cluster = restored(snapshot)
    assert come(cluster, HeldTask(FRAMEWORK, TASK, 4)) == [
        SendOrder(LINK, a_welcome(AGENT, send_inventory=False, ping_ms=2_000))
    ]


def test_a_task_launched_after_the_backup_is_killed() -> None:
    cluster = restored(a_backup())
    unknown = HeldTask(FRAMEWORK, TaskId("later"), 90)
    assert SendOrder(LINK, KillTask(FRAMEWORK, TaskId("later"), None)) in come(
        cluster, HeldTask(FRAMEWORK, TASK, 4), unknown
    )


def test_a_task_can_finish_although_the_backup_lacks_some_reports() -> None:
    cluster = restored(a_backup(sequence=1))
    come(cluster, HeldTask(FRAMEWORK, TASK, 4))
    report = a_report(TaskState.FINISHED, 5, fence=4)
    effects = cluster.feed(StatusReports(LINK, (report,)))
    assert SendOrder(LINK, ReportsTaken((report.uuid,))) in effects
    assert cluster.registry.tasks[TaskKey(FRAMEWORK, TASK)].state is TaskState.FINISHED


def test_only_the_first_report_may_leave_a_gap() -> None:
    cluster = restored(a_backup(sequence=1))
    come(cluster, HeldTask(FRAMEWORK, TASK, 4))
    cluster.feed(StatusReports(LINK, (a_report(TaskState.RUNNING, 5, fence=4),)))
    effects = cluster.feed(StatusReports(LINK, (a_report(TaskState.FINISHED, 7, fence=4),)))
    assert effects == []
    assert cluster.registry.tasks[TaskKey(FRAMEWORK, TASK)].sequence == 5


def test_a_launch_pending_in_the_backup_is_not_repeated() -> None:
    cluster = restored(a_backup(TaskState.STAGING, sequence=0))
    effects = come(cluster)
    assert not any(type(effect).__name__ == "RunTask" for effect in effects)
    assert cluster.registry.tasks[TaskKey(FRAMEWORK, TASK)].state.is_terminal


def test_finished_tasks_are_unchanged() -> None:
    ended = replace(
        a_backup(), tasks=[TaskRecord(FRAMEWORK, a_task(), 4, 7, TaskState.FINISHED, sequence=3)]
    )
    assert begin_restored_cluster(ended, NOW_MS).tasks == ended.tasks


def test_the_epoch_of_a_restored_cluster_fits_a_zookeeper_sequence_number() -> None:
    [name] = nodes_for(begin_restored_cluster(a_backup(), NOW_MS).header.epoch, b"").children(GROUP)
    assert int(name.removeprefix("json.info_")) < 2**31

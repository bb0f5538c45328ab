"""Task groups are launched completely, or refused completely."""

from msgspec.structs import replace

from tests.harness.leader.led_cluster import (
    AGENT,
    STREAM,
    TASK,
    LedCluster,
    a_cluster_with_agent_and_framework,
    a_task,
    orders_in,
    updates_in,
)
from trimast.master.leader.events import OffersAccepted
from trimast.master.leader.steps import InvalidGroup, TaskGroup
from trimast.master.registry.records import AgentState
from trimast.model.agent_link import Inventory, LinkId, RunTask
from trimast.model.command import CommandInfo
from trimast.model.ids import ExecutorId, TaskId
from trimast.model.resources import NOTHING, Resources
from trimast.model.status_update import StatusReason
from trimast.model.task import NO_COMMAND, ExecutorInfo, ExecutorKind
from trimast.model.task_lifecycle import TaskState

SECOND = TaskId("t2")
HALF = Resources.of({"cpus": 500})
INFO = ExecutorInfo(ExecutorId("g"), ExecutorKind.DEFAULT, resources=HALF)


def group(second_cpus: int = 500) -> TaskGroup:
    first = replace(a_task(resources=HALF), executor=INFO)
    resources = Resources.of({"cpus": second_cpus})
    return TaskGroup((first, replace(first, task_id=SECOND, resources=resources)))


def used(cluster: LedCluster) -> tuple[Resources, Resources]:
    return cluster.registry.used_on(AGENT), cluster.leader.state.ledger.accounts[AGENT].used


def test_a_group_is_one_command_and_has_one_fence() -> None:
    cluster = a_cluster_with_agent_and_framework()
    offer = cluster.next_offer()
    effects = cluster.feed(OffersAccepted(STREAM, (offer.offer_id,), (group(),), 0))
    runs = orders_in(effects, RunTask)
    assert [(run.task.task_id, run.fence) for run in runs] == [
        (TASK, cluster.index),
        (SECOND, cluster.index),
    ]
    assert used(cluster) == (Resources.of({"cpus": 1_500}), Resources.of({"cpus": 1_500}))


def test_a_custom_executor_receives_its_group_at_once() -> None:
    cluster = a_cluster_with_agent_and_framework()
    offer = cluster.next_offer()
    mine = replace(INFO, kind=ExecutorKind.CUSTOM, command=CommandInfo("serve"))
    tasks = tuple(replace(task, executor=mine, command=NO_COMMAND) for task in group().tasks)
    effects = cluster.feed(OffersAccepted(STREAM, (offer.offer_id,), (TaskGroup(tasks),), 0))
    runs = orders_in(effects, RunTask)
    assert [run.group_size for run in runs] == [2, 2]
    cluster.elect("m2")
    again = cluster.agent_connects(link_id=LinkId(9))
    again += cluster.feed(Inventory(LinkId(9), ()))
    assert [e.group_size for e in orders_in(again, RunTask)] == [2, 2]


def test_tasks_with_the_default_executor_are_launched_separately() -> None:
    cluster = a_cluster_with_agent_and_framework()
    offer = cluster.next_offer()
    effects = cluster.feed(OffersAccepted(STREAM, (offer.offer_id,), (group(),), 0))
    assert [e.group_size for e in orders_in(effects, RunTask)] == [0, 0]


def test_a_group_is_launched_completely_or_not_at_all() -> None:
    cluster = a_cluster_with_agent_and_framework()
    offer = cluster.next_offer()
    effects = cluster.feed(OffersAccepted(STREAM, (offer.offer_id,), (group(1_001),), 0))
    updates = updates_in(effects)
    assert [(u.task_id, u.state, u.reason) for u in updates] == [
        (name, TaskState.ERROR, StatusReason.TASK_GROUP_INVALID) for name in (TASK, SECOND)
    ]
    assert updates[0].message == (
        "Total resources cpus:2.001 required by task and its executor is more than available "
        "cpus:2;mem:1024"
    )
    assert used(cluster) == (NOTHING, NOTHING)


def test_an_invalid_group_fails_each_of_its_tasks() -> None:
    cluster = a_cluster_with_agent_and_framework()
    offer = cluster.next_offer()
    invalid = InvalidGroup((TASK, SECOND), "no")
    effects = cluster.feed(OffersAccepted(STREAM, (offer.offer_id,), (invalid,), 0))
    assert [(u.task_id, u.message) for u in updates_in(effects)] == [(TASK, "no"), (SECOND, "no")]


def test_an_empty_group_changes_nothing() -> None:
    cluster = a_cluster_with_agent_and_framework()
    offer = cluster.next_offer()
    empty = InvalidGroup((), "Task group is empty")
    effects = cluster.feed(OffersAccepted(STREAM, (offer.offer_id,), (empty,), 0))
    assert updates_in(effects) == []


def test_a_refused_group_fails_each_task_and_frees_its_resources() -> None:
    cluster = a_cluster_with_agent_and_framework()
    offer = cluster.next_offer()
    cluster.holds_log = True
    cluster.feed(OffersAccepted(STREAM, (offer.offer_id,), (group(),), 0))
    agent = cluster.registry.agents[AGENT]
    cluster.registry.agents[AGENT] = replace(agent, state=AgentState.UNREACHABLE)
    states = [(u.task_id, u.state) for u in updates_in(cluster.release_log())]
    assert states == [(TASK, TaskState.DROPPED), (SECOND, TaskState.DROPPED)]
    assert used(cluster) == (NOTHING, NOTHING)

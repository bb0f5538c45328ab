"""Tasks of an executor share its resources, and must name the same executor."""

import pytest
from msgspec.structs import replace

from tests.harness.leader.led_cluster import (
    AGENT,
    FRAMEWORK,
    STREAM,
    TASK,
    LedCluster,
    a_cluster_with_agent_and_framework,
    a_report,
    a_task,
    updates_in,
)
from tests.harness.leader.operations import a_cluster, accepted
from trimast.framework.operations import create_volume, reserve
from trimast.master.leader.events import OffersAccepted
from trimast.master.leader.steps import TaskGroup
from trimast.master.leader.takeover import take_over
from trimast.model.command import CommandInfo
from trimast.model.ids import ExecutorId, FrameworkId, TaskId, TaskKey
from trimast.model.resources import Resources
from trimast.model.task import ExecutorInfo, ExecutorKind, TaskInfo
from trimast.model.task_lifecycle import TaskState

SECOND = TaskId("t2")
HALF = Resources.of({"cpus": 500})
INFO = ExecutorInfo(ExecutorId("x"), command=CommandInfo("serve"), resources=HALF)


def by_executor(task_id: TaskId = TASK, info: ExecutorInfo = INFO) -> TaskInfo:
    return replace(a_task(task_id, resources=HALF), executor=info)


def used(cluster: LedCluster) -> tuple[Resources, Resources]:
    """As counted by the registry and by the ledger."""
    return cluster.registry.used_on(AGENT), cluster.leader.state.ledger.accounts[AGENT].used


def launch(cluster: LedCluster, *tasks: TaskInfo) -> list[str]:
    offer = cluster.next_offer()
    effects = cluster.feed(OffersAccepted(STREAM, (offer.offer_id,), tasks, 0))
    return [update.message for update in updates_in(effects)]


def finish_task(cluster: LedCluster, task_id: TaskId) -> None:
    fence = cluster.registry.tasks[TaskKey(FRAMEWORK, task_id)].fence
    cluster.report(a_report(TaskState.FINISHED, 1, task_id=task_id, fence=fence))


def cpus(milli: int) -> tuple[Resources, Resources]:
    amount = Resources.of({"cpus": milli})
    return amount, amount


def test_tasks_of_an_executor_count_for_the_role_of_the_first_one() -> None:
    cluster = a_cluster_with_agent_and_framework()
    assert launch(cluster, by_executor()) == []
    [(key, first)] = cluster.registry.tasks.items()
    cluster.registry.tasks[key] = replace(first, role="eng")
    assert launch(cluster, by_executor(SECOND)) == []
    assert [task.role for task in cluster.registry.tasks.values()] == ["eng", "eng"]


def test_tasks_of_one_accept_share_the_resources_of_their_executor() -> None:
    cluster = a_cluster_with_agent_and_framework()
    assert launch(cluster, by_executor(), by_executor(SECOND)) == []
    assert used(cluster) == cpus(1_500)


def test_later_tasks_of_an_executor_hold_only_their_own_resources() -> None:
    cluster = a_cluster_with_agent_and_framework()
    launch(cluster, by_executor())
    assert used(cluster) == cpus(1_000)
    launch(cluster, by_executor(SECOND))
    assert used(cluster) == cpus(1_500)


def test_the_last_task_frees_the_resources_of_its_executor() -> None:
    cluster = a_cluster_with_agent_and_framework()
    launch(cluster, by_executor(), by_executor(SECOND))
    finish_task(cluster, TASK)
    assert used(cluster) == cpus(1_000)
    finish_task(cluster, SECOND)
    assert used(cluster) == cpus(0)


def test_a_new_leader_counts_executors_the_same_way() -> None:
    cluster = a_cluster_with_agent_and_framework()
    launch(cluster, by_executor(), by_executor(SECOND))
    state = take_over(
        cluster.registry,
        cluster.leader.state.settings,
        id_prefix="x",
        wall_offset_ms=0,
        now_ms=0,
    )
    assert state.ledger.accounts[AGENT].used == cluster.registry.used_on(AGENT)


def test_an_offer_must_cover_the_task_and_its_executor() -> None:
    cluster = a_cluster_with_agent_and_framework()
    large = replace(INFO, resources=Resources.of({"cpus": 1_501}))
    [message] = launch(cluster, by_executor(info=large))
    assert message == (
        "Total resources cpus:2.001 required by task and its executor is more than available "
        "cpus:2;mem:1024"
    )


@pytest.mark.parametrize(
    ("info", "message"),
    [
        (replace(INFO, name="other"), "ExecutorInfo is not compatible with existing ExecutorInfo"),
        (
            replace(INFO, framework_id=FrameworkId("f9")),
            f"ExecutorInfo has an invalid FrameworkID (Actual: f9 vs Expected: {FRAMEWORK})",
        ),
    ],
)
def test_invalid_executors_are_refused(info: ExecutorInfo, message: str) -> None:
    cluster = a_cluster_with_agent_and_framework()
    [fault] = launch(cluster, by_executor(), by_executor(SECOND, info))
    assert fault.startswith(message)


@pytest.mark.parametrize("task_ids", [[SECOND], [SECOND, TaskId("third")]])
def test_a_launch_runs_although_the_last_task_of_its_executor_has_just_ended(task_ids) -> None:
    cluster = a_cluster_with_agent_and_framework()
    launch(cluster, by_executor())
    offer = cluster.next_offer()
    cluster.holds_log = True
    finish_task(cluster, TASK)
    tasks = tuple(by_executor(task_id) for task_id in task_ids)
    cluster.feed(OffersAccepted(STREAM, (offer.offer_id,), tasks, 0))
    assert {update.task_id for update in updates_in(cluster.release_log())} == {TASK}
    assert all(TaskKey(FRAMEWORK, task_id) in cluster.registry.tasks for task_id in task_ids)
    assert used(cluster) == 2 * (tasks[0].resources.times(len(tasks)) + INFO.resources,)


def test_groups_that_share_an_executor_can_fill_an_agent() -> None:
    cluster = a_cluster_with_agent_and_framework()
    groups = tuple(TaskGroup((by_executor(TaskId(name)),)) for name in ("a", "b", "c"))
    cluster.feed(OffersAccepted(STREAM, (cluster.next_offer().offer_id,), groups, 0))
    assert used(cluster) == cpus(2_000)
    assert {task.role for task in cluster.registry.tasks.values()} == {"*"}


def test_executors_with_different_ids_may_differ() -> None:
    cluster = a_cluster_with_agent_and_framework()
    other = replace(INFO, executor_id=ExecutorId("y"), name="other")
    assert launch(cluster, by_executor(), by_executor(SECOND, other)) == []


def test_a_running_executor_cannot_be_redefined() -> None:
    cluster = a_cluster_with_agent_and_framework()
    launch(cluster, by_executor())
    cluster.holds_log = True
    [error] = launch(cluster, by_executor(SECOND, replace(INFO, name="other")))
    assert error.startswith("ExecutorInfo is not compatible")


@pytest.mark.parametrize(
    ("kind", "errors"),
    [
        (ExecutorKind.CUSTOM, []),
        (ExecutorKind.DEFAULT, ["Persistent volumes are not supported for the default executor"]),
    ],
)
def test_only_a_custom_executor_can_have_a_volume(kind: ExecutorKind, errors: list[str]) -> None:
    cluster = a_cluster()
    create = create_volume("db", "files", "data", disk_mib=64)
    cluster.feed(accepted(cluster, reserve("db", disk_mib=64), create))
    executor = replace(INFO, kind=kind, resources=create.resources)
    assert launch(cluster, by_executor(info=executor)) == errors

"""Tasks of an executor share its resources, and must name the same executor."""

import pytest
from msgspec.structs import replace

from tests.harness.leader.led_cluster import (
    AGENT,
    FRAMEWORK,
    LINK,
    STREAM,
    TASK,
    TWO_CORES,
    LedCluster,
    a_cluster_with_agent_and_framework,
    a_report,
    a_task,
    updates_in,
)
from tests.harness.leader.operations import a_cluster, accepted
from trimast.framework.operations import create_volume, reserve
from trimast.master.leader.events import CommandRequested, OffersAccepted
from trimast.master.leader.steps import TaskGroup
from trimast.master.leader.takeover import take_over
from trimast.master.registry.job_commands.submission import SubmitJob
from trimast.model.agent_link import ExecutorExited
from trimast.model.command import CommandInfo
from trimast.model.framework import Offer
from trimast.model.ids import ExecutorId, FrameworkId, TaskId, TaskKey
from trimast.model.jobs.parser import job_from_fields
from trimast.model.resources import Resources
from trimast.model.task import ExecutorInfo, ExecutorKind, TaskInfo
from trimast.model.task_lifecycle import TaskState

SECOND = TaskId("t2")
THIRD = TaskId("t3")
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


@pytest.mark.parametrize("task_ids", [[SECOND], [SECOND, THIRD]])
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


def leave_executor_idle(cluster: LedCluster) -> Offer:
    """Finish the only task of an executor, and return the offer of one core that lists it."""
    launch(cluster, by_executor())
    offer = cluster.next_offer()
    finish_task(cluster, TASK)
    return offer


def test_tasks_can_fill_an_offer_whose_executor_has_lost_its_last_task_since() -> None:
    cluster = a_cluster_with_agent_and_framework()
    offer = leave_executor_idle(cluster)
    assert cluster.next_offer(1_000).resources == HALF
    effects = cluster.accept(by_executor(SECOND), by_executor(THIRD), offers=[offer.offer_id])
    assert updates_in(effects) == []
    assert used(cluster) == cpus(1_500)
    assert cluster.leader.state.frameworks.idle_executors == {}


def test_an_undecided_launch_keeps_the_resources_of_its_executor_out_of_offers() -> None:
    cluster = a_cluster_with_agent_and_framework()
    launch(cluster, by_executor())
    offer = cluster.next_offer()
    cluster.holds_log = True
    finish_task(cluster, TASK)
    cluster.accept(by_executor(SECOND), by_executor(THIRD), offers=[offer.offer_id])
    cluster.release_one(cluster.held_back.pop(0))
    assert cluster.next_offer().resources.scalar_milli("cpus") == 500
    assert updates_in(cluster.release_log()) == []
    assert used(cluster) == cpus(1_500)


def test_the_resources_of_an_idle_executor_are_offered_once_no_offer_lists_it() -> None:
    cluster = a_cluster_with_agent_and_framework()
    cluster.accept(offers=[leave_executor_idle(cluster).offer_id])
    assert cluster.next_offer().resources == TWO_CORES
    assert cluster.leader.state.frameworks.idle_executors == {}


def test_the_resources_of_an_idle_executor_are_offered_once_it_has_exited() -> None:
    cluster = a_cluster_with_agent_and_framework()
    leave_executor_idle(cluster)
    cluster.next_offer(1_000)
    cluster.feed(ExecutorExited(LINK, FRAMEWORK, INFO.executor_id, 0))
    assert cluster.next_offer(1_000).resources == INFO.resources


def test_a_launch_can_be_retried_if_a_job_has_taken_the_resources_of_its_idle_executor() -> None:
    cluster = a_cluster_with_agent_and_framework()
    launch(cluster, replace(a_task(), executor=INFO))
    offer = cluster.next_offer()
    finish_task(cluster, TASK)
    job = job_from_fields({"name": "job", "command": ["true"], "cpus": 1.5, "memory": 100})
    cluster.feed(CommandRequested(1, SubmitJob(job)))
    cluster.wait(30)
    [update] = updates_in(cluster.accept(by_executor(SECOND), offers=[offer.offer_id]))
    assert update.state is TaskState.DROPPED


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

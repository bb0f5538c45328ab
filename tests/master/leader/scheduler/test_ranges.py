"""The choice of followers, and the handling of their reports."""

import pytest
from msgspec.structs import replace

from tests.harness.leader.job_cluster import JobCluster, an_agent
from trimast.master.registry.job_commands.submission import JobAction
from trimast.model.agent_link import RunTask
from trimast.model.ids import AgentId, JobName, TaskId
from trimast.model.jobs.ranges import MemberRun, RangeResult
from trimast.model.status_update import RunSummary
from trimast.model.task_lifecycle import TaskState

AGENT = AgentId("a1")


def after_first_wave(run_ms: int = 5, **fields: object) -> tuple[JobCluster, list[RunTask]]:
    """Let four instances succeed, and return the orders that follow."""
    cluster = JobCluster()
    cluster.connect(AGENT, an_agent(cpus=4))
    cluster.submit(count=1_000, **{"command": ["echo", "{}"], **fields})
    ends = [cluster.ended(TaskId(task), TaskState.FINISHED, AGENT) for task in cluster.all_running]
    cluster.report_from(AGENT, *(replace(end, summary=RunSummary(run_ms)) for end in ends))
    cluster.wait(30)
    return cluster, cluster.started[4:]


def test_short_instances_get_distinct_followers_with_their_own_commands() -> None:
    _, orders = after_first_wave()
    followers = [follower for order in orders for follower in order.followers]
    assert sorted(follower.number for follower in followers) == list(range(8, 68))
    for follower in followers:
        assert follower.arguments == ("echo", str(follower.number))
        assert follower.environment == (("TRIMAST_TASK_NUMBER", str(follower.number)),)


def test_long_instances_get_no_ranges() -> None:
    assert [order.followers for order in after_first_wave(run_ms=1_000)[1]] == [()] * 4


@pytest.mark.parametrize(
    "fields",
    [{"at_most_once": True}, {"checkpoint": "c"}, {"time_limit": "1s"}],
)
def test_some_jobs_get_no_ranges(fields: dict[str, object]) -> None:
    assert [order.followers for order in after_first_wave(10, **fields)[1]] == [()] * 4


def test_a_hold_recalls_the_ranges() -> None:
    cluster, orders = after_first_wave()
    cluster.order(JobName("job"), JobAction.HOLD)
    assert cluster.recalled == {order.task.task_id for order in orders}


def test_the_heir_of_an_unknown_range_is_killed() -> None:
    cluster, orders = after_first_wave()
    end = cluster.ended(orders[0].task.task_id, TaskState.FINISHED, AGENT)
    result = RangeResult((MemberRun(1, 1),), heir=8)
    cluster.report_from(AGENT, replace(end, fence=1, range_result=result))
    assert cluster.killed == {"job.8.0"}

"""The scheduler tracks failing agents and forgets finished jobs."""

from typing import Any

import pytest
from msgspec.structs import replace

from tests.harness.leader.stepped_cluster import SteppedCluster, with_agents
from trimast.master.leader.scheduler.memory.failing_agents import (
    BACKOFF_INITIAL_MS,
    BACKOFF_MAX_MS,
    FAILURES_MAX,
    FailingAgents,
)
from trimast.master.leader.scheduler.memory.queue import JobQueue
from trimast.master.leader.scheduler.memory.scaling_history import ScalingHistory
from trimast.master.leader.scheduler.queue_updates import update_jobs
from trimast.master.registry.clock import ClusterMs
from trimast.master.registry.jobs.lifecycle import LONGEST_DELAY_MS
from trimast.model.ids import AgentId, JobName
from trimast.model.task_lifecycle import TaskState

JOB = JobName("job")


MANY = 1_000


AGENT = AgentId("a1")


def failing(failures: int) -> FailingAgents:
    agents = FailingAgents()
    for _ in range(failures):
        agents.record_failure(JOB, AGENT, now_ms=0)
    return agents


def test_an_agent_is_failing_after_some_failures_in_a_row() -> None:
    agents = failing(FAILURES_MAX - 1)
    assert not agents.of(JOB)
    assert agents.record_failure(JOB, AGENT, now_ms=0)
    assert agents.of(JOB).keys() == {AGENT}
    assert agents.of(JobName("other")) == {}


def test_a_success_clears_it() -> None:
    agents = failing(FAILURES_MAX)
    agents.record_success(JOB, AGENT, 0)
    assert agents.of(JOB) == {}
    assert not agents.record_failure(JOB, AGENT, now_ms=0)


def test_the_intervals_double_up_to_a_minute() -> None:
    next_tries_ms = [
        failing(FAILURES_MAX + more).of(JOB)[AGENT].next_try_ms for more in (0, 1, 2, 30)
    ]
    assert next_tries_ms == [
        BACKOFF_INITIAL_MS,
        2 * BACKOFF_INITIAL_MS,
        4 * BACKOFF_INITIAL_MS,
        BACKOFF_MAX_MS,
    ]


def test_no_agent_is_failing_if_the_job_is_at_fault() -> None:
    agents = failing(FAILURES_MAX)
    agents.faulty_jobs.add(JOB)
    assert agents.of(JOB) == {}


def test_a_finished_job_is_forgotten() -> None:
    agents = failing(FAILURES_MAX)
    agents.forget(JOB)
    assert agents == FailingAgents()


def test_a_job_of_the_same_name_inherits_no_bookkeeping() -> None:
    cluster = with_agents(1)
    cluster.submit()
    scheduler = cluster.scheduler
    scheduler.waiting.blocked_by_services[JOB] = None
    scheduler.failing.record_failure(JOB, AGENT, now_ms=0)
    scheduler.preemption.unfinished.add(JOB)
    scheduler.rollouts.begin_restart(JOB)
    scheduler.scaling[JOB] = ScalingHistory()
    scheduler.cron.check_soon(JOB)
    scheduler.stops.covered.add(JOB)
    cluster.end("job.0.0", wait_ms=0)
    assert scheduler.queue == JobQueue(cluster=scheduler.queue.cluster)
    assert not scheduler.waiting.blocked_by_services
    assert not scheduler.failing.streaks
    assert not scheduler.paces
    assert not scheduler.preemption.unfinished
    assert not scheduler.rollouts.by_job
    assert not scheduler.scaling
    assert not scheduler.cron.check_at_ms
    assert not scheduler.stops.covered


def with_a_retry(**fields: Any) -> SteppedCluster:
    cluster = with_agents(1)
    cluster.submit(retries=1, **fields)
    cluster.end("job.0.0", state=TaskState.FAILED, wait_ms=0)
    return cluster


@pytest.mark.parametrize(
    "changes", [{"held": "by alice"}, {"cancelled": "by alice"}, {"ended_at_ms": 1}]
)
def test_an_inactive_job_neither_starts_nor_waits_for_a_retry(changes: dict[str, Any]) -> None:
    cluster = with_a_retry()
    due_ms = cluster.scheduler.waiting.retry_at_ms[JOB]
    cluster.change_job(JOB, **changes)
    update_jobs(cluster.leader.state.jobs, [JOB], cluster.now_ms)
    assert cluster.scheduler.startable(cluster.job(), 1, ClusterMs(due_ms)) == []
    assert not cluster.scheduler.waiting.retry_at_ms


@pytest.mark.parametrize(
    ("ahead_ms", "numbers"), [(0, [0]), (LONGEST_DELAY_MS, []), (LONGEST_DELAY_MS + 1, [0])]
)
def test_a_retry_waits_unless_its_time_is_from_a_wrong_clock(
    ahead_ms: int, numbers: list[int]
) -> None:
    cluster = with_a_retry()
    due_ms = cluster.scheduler.waiting.retry_at_ms[JOB]
    assert cluster.scheduler.startable(cluster.job(), 1, ClusterMs(due_ms - ahead_ms)) == numbers


def test_too_many_retries_hold_back_new_instances(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("trimast.master.leader.scheduler.state.WAITING_CHECKED", 1)
    cluster = with_a_retry(count=2)
    cluster.wait(30)
    assert cluster.all_running == []


def test_a_surplus_instance_is_not_retried() -> None:
    cluster = with_a_retry()
    due_ms = cluster.scheduler.waiting.retry_at_ms[JOB]
    cluster.change_job(JOB, info=replace(cluster.job().info, count=0))
    assert cluster.scheduler.startable(cluster.job(), 1, ClusterMs(due_ms)) == []

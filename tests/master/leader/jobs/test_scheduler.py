"""The scheduler prefetches instances, tracks failing agents and forgets finished jobs."""

import pytest

from trimast.master.leader.jobs.memory.failing_agents import (
    BACKOFF_INITIAL_MS,
    BACKOFF_MAX_MS,
    FAILURES_MAX,
    FailingAgents,
)
from trimast.master.leader.jobs.memory.pace import INITIAL_PREFETCH_DEPTH, PREFETCH_DEPTH_MAX, Pace
from trimast.master.leader.jobs.memory.proposals import PendingPrefetches
from trimast.master.registry.jobs.starts import PrefetchInstances, PrefetchQueue
from trimast.model.ids import AgentId, JobName, TaskId

JOB = JobName("job")


def test_an_instance_is_prefetched_once() -> None:
    lines = PendingPrefetches()
    first = PrefetchInstances(JOB, (PrefetchQueue(TaskId("job.0.0"), (2, 3)),))
    second = PrefetchInstances(JOB, (PrefetchQueue(TaskId("job.1.0"), (4,)),))
    lines.begin(first)
    lines.begin(second)
    assert lines.numbers == {JOB: {2, 3, 4}}
    lines.end(first)
    assert (lines.numbers, lines.extended) == ({JOB: {4}}, {"job.1.0"})
    lines.end(second)
    assert (lines.numbers, lines.extended) == ({}, set())


MANY = 1_000


@pytest.mark.parametrize(
    ("running", "left", "length"), [(2, 98, INITIAL_PREFETCH_DEPTH), (2, 6, 0), (99, MANY, 0)]
)
def test_before_the_pace_is_known_few_instances_wait(running: int, left: int, length: int) -> None:
    assert Pace(0).prefetch_depth(running, left) == length


def test_the_line_holds_the_work_of_a_fraction_of_a_second() -> None:
    pace = Pace(0)
    pace.record_finished(2, running=2, now_ms=100)
    assert pace.each_ms == 100
    assert pace.prefetch_depth(2, MANY) == 4


def test_the_last_instances_are_shared_out_evenly() -> None:
    pace = Pace(0)
    pace.record_finished(2, running=2, now_ms=100)
    assert pace.prefetch_depth(2, 5) == 2


def test_very_short_instances_do_not_fill_the_agent() -> None:
    pace = Pace(0)
    pace.record_finished(100, running=2, now_ms=100)
    assert pace.prefetch_depth(2, MANY) == PREFETCH_DEPTH_MAX


def test_nothing_waits_behind_long_instances() -> None:
    pace = Pace(0)
    pace.record_finished(1, running=1, now_ms=1_500)
    assert pace.prefetch_depth(1, MANY) == 0


def test_the_pace_follows_the_job() -> None:
    pace = Pace(0)
    pace.record_finished(1, running=2, now_ms=1_000)
    pace.record_finished(1, running=2, now_ms=1_050)
    assert pace.each_ms == 2_000, "one end is too few for a new estimate"
    pace.record_finished(1, running=2, now_ms=1_100)
    assert pace.each_ms == 100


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
    agents.record_success(JOB, AGENT)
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

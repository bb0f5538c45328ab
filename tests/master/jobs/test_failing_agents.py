"""Agents on which a job always fails are found, and tried again at growing intervals."""

from master.jobs.failing_agents import (
    BACKOFF_INITIAL_MS,
    BACKOFF_MAX_MS,
    FAILURES_MAX,
    FailingAgents,
)
from trimast.model.ids import AgentId, JobName

JOB = JobName("job")
AGENT = AgentId("a1")


def failing(failures: int) -> FailingAgents:
    agents = FailingAgents()
    for _ in range(failures):
        agents.note_failure(JOB, AGENT, now_ms=0)
    return agents


def test_an_agent_is_failing_after_some_failures_in_a_row() -> None:
    agents = failing(FAILURES_MAX - 1)
    assert not agents.of(JOB)
    assert agents.note_failure(JOB, AGENT, now_ms=0)
    assert agents.of(JOB).keys() == {AGENT}
    assert agents.of(JobName("other")) == {}


def test_a_success_clears_it() -> None:
    agents = failing(FAILURES_MAX)
    agents.note_success(JOB, AGENT)
    assert agents.of(JOB) == {}
    assert not agents.note_failure(JOB, AGENT, now_ms=0)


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


def test_a_try_is_due_unless_the_job_is_at_fault() -> None:
    agents = failing(FAILURES_MAX)
    assert not agents.is_try_due(BACKOFF_INITIAL_MS - 1)
    assert agents.is_try_due(BACKOFF_INITIAL_MS)
    agents.faulty_jobs.add(JOB)
    assert not agents.is_try_due(BACKOFF_INITIAL_MS)
    assert agents.of(JOB) == {}


def test_an_ended_job_is_forgotten() -> None:
    agents = failing(FAILURES_MAX)
    agents.forget(JOB)
    assert agents == FailingAgents()

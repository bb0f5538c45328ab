"""The agents on which every instance of a job fails."""

from tests.harness.leader.led_cluster import AGENT
from trimast.master.leader.jobs.memory.failing_agents import FAILURES_MAX, FailingAgents
from trimast.model.ids import AgentId, JobName

JOB = JobName("job")


def test_one_success_shows_that_the_agents_are_at_fault_and_not_the_job() -> None:
    failing = FailingAgents(faulty_jobs={JOB})
    for _ in range(FAILURES_MAX):
        failing.record_failure(JOB, AGENT, 0)
    assert not failing.of(JOB)
    failing.record_success(JOB, AgentId("healthy"))
    assert list(failing.of(JOB)) == [AGENT]


def test_a_forgotten_job_leaves_nothing() -> None:
    failing = FailingAgents(faulty_jobs={JOB})
    failing.record_failure(JOB, AGENT, 0)
    failing.forget(JOB)
    assert failing == FailingAgents()

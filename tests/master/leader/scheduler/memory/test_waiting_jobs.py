"""The waiting times of jobs, and the jobs to examine again."""

from trimast.master.leader.scheduler.memory.waiting_jobs import WaitingJobs
from trimast.master.registry.clock import ClusterMs
from trimast.model.ids import JobName

FIRST = JobName("first")
SECOND = JobName("second")


def test_a_retry_is_due_at_its_time() -> None:
    waiting = WaitingJobs()
    waiting.set_retry(SECOND, 9)
    waiting.set_retry(SECOND, 11)
    waiting.set_retry(FIRST, 10)
    assert waiting.take_due(ClusterMs(10), 0) == [FIRST]


def test_a_forgotten_job_waits_for_nothing() -> None:
    waiting = WaitingJobs(blocked_by_services={FIRST: None})
    waiting.set_retry(FIRST, 10)
    waiting.forget(FIRST)
    assert waiting == WaitingJobs()

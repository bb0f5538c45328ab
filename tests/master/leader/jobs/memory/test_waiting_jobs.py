"""The waiting times of jobs, and the jobs to examine again."""

import pytest

from trimast.master.leader.jobs.memory.waiting_jobs import RequeueBacklog, WaitingJobs
from trimast.master.registry.clock import ClusterMs
from trimast.model.ids import JobName

FIRST = JobName("first")
SECOND = JobName("second")
THIRD = JobName("third")


@pytest.fixture
def waiting() -> WaitingJobs:
    waiting = WaitingJobs()
    for name in (FIRST, SECOND, THIRD):
        waiting.begin_wait(name, ClusterMs(10))
    return waiting


def test_a_reassessment_covers_the_queued_jobs_and_unblocks_others(waiting: WaitingJobs) -> None:
    waiting.blocked_by_services[JobName("blocked")] = None
    backlog = RequeueBacklog()
    backlog.begin_reassessment(waiting, 0)
    assert list(backlog.outdated) == [FIRST, SECOND, THIRD]
    assert not waiting.blocked_by_services


def test_a_retry_is_due_at_its_time() -> None:
    waiting = WaitingJobs(retry_at_ms={FIRST: 10, SECOND: 11})
    assert waiting.take_due(ClusterMs(10), 0) == [FIRST]


def test_a_forgotten_job_waits_for_nothing() -> None:
    waiting = WaitingJobs(blocked_by_services={FIRST: None}, retry_at_ms={FIRST: 10})
    waiting.forget(FIRST)
    assert waiting == WaitingJobs()

"""Finished jobs are kept and evicted under the rules of release 1.0."""

import pytest

from tests.harness.registry.job_story import A1, job_info
from tests.harness.registry.users import JOB, Cluster
from trimast.master.registry.jobs.attempts import ROWS_PER_PAGE, Attempt, EndReason
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.jobs.state import JobsState
from trimast.master.registry.jobs.submission import ControlJob, JobAction, SubmitJob
from trimast.master.registry.snapshot import capture
from trimast.master.server.registry_codec import SnapshotDecoder, snapshot_chunks
from trimast.model.ids import JobName
from trimast.model.jobs.parser import job_from_fields
from trimast.model.refusal import RefusalReason, Refused


@pytest.fixture(autouse=True)
def few_are_kept(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("trimast.master.registry.jobs.state.FINISHED_JOBS_MAX", 3)
    monkeypatch.setattr("trimast.master.registry.jobs.state.PAST_JOBS_MAX", 4)


def finish_jobs(cluster: Cluster, client: str, number: int) -> None:
    for each in range(number):
        name = JobName(f"{client}-{each}")
        cluster.decide(SubmitJob(job_from_fields({"name": name, "command": "x"})), client)
        cluster.decide(ControlJob(name, JobAction.CANCEL), client)


def kept_after_many_others() -> Cluster:
    cluster = Cluster()
    cluster.decide(ControlJob(JOB, JobAction.CANCEL), "carl")
    finish_jobs(cluster, "dora", 9)
    return cluster


def test_the_client_with_the_most_finished_jobs_loses_its_oldest() -> None:
    jobs = kept_after_many_others().state.jobs
    assert list(jobs.records) == [JOB, "dora-7", "dora-8"]
    assert list(jobs.past) == ["dora-3", "dora-4", "dora-5", "dora-6"]


def test_results_are_kept_alike_after_a_snapshot() -> None:
    cluster = Cluster()
    for client in ("dora", "carl", "olga", "dora", "carl"):
        finish_jobs(cluster, client, 4)
        reading = SnapshotDecoder()
        for chunk in snapshot_chunks(capture(cluster.state)):
            reading.take(chunk)
        restored = Cluster()
        restored.state, restored._index = reading.state, cluster._index
        for each in (cluster, restored):
            finish_jobs(each, "vera", 3)
            finish_jobs(each, "olga", 3)
        assert restored.state == cluster.state
        assert list(restored.state.jobs.past) == list(cluster.state.jobs.past)


def test_a_past_job_does_not_name_the_jobs_that_it_has_waited_for() -> None:
    cluster = Cluster()
    finish_jobs(cluster, "carl", 4)
    name = JobName("next")
    info = job_from_fields({"name": name, "command": "x", "after": ["carl-0:any"]})
    cluster.decide(SubmitJob(info), "carl")
    assert cluster.state.jobs.records[name].met == ("carl-0",)
    cluster.decide(ControlJob(name, JobAction.CANCEL), "carl")
    cluster.state.jobs.retire(name)
    assert cluster.state.jobs.past[name].met == ()


def test_a_dependency_on_an_evicted_job_without_success_is_refused_with_that_reason() -> None:
    cluster = kept_after_many_others()
    info = job_from_fields({"name": "next", "command": "x", "after": ["dora-6"]})
    detail = "after: dora-6 did not succeed; submit it again first"
    assert cluster.decide(SubmitJob(info), "dora") == Refused(RefusalReason.INVALID, detail)


@pytest.mark.parametrize(
    ("job", "expected"),
    [
        (JobRecord(job_info(name=JOB), 4, 0), True),
        (JobRecord(job_info(name=JOB), 5, 0), False),
        (JobRecord(job_info(name=JOB), 4, 0, ended_at_ms=1), False),
        (JobRecord(job_info(name=JOB, service=True), 4, 0), False),
        (JobRecord(job_info(name="other"), 4, 0), False),
    ],
)
def test_only_launches_of_an_unfinished_batch_job_produce_results(
    job: JobRecord, expected: bool
) -> None:
    jobs = JobsState()
    jobs.restore(job)
    assert jobs.is_producing(JOB, fence=5) is expected


@pytest.mark.parametrize(("count", "is_kept"), [(ROWS_PER_PAGE, True), (ROWS_PER_PAGE + 1, False)])
def test_only_a_small_evicted_job_keeps_its_attempts(count: int, is_kept: bool) -> None:
    jobs = JobsState()
    jobs.put(JobRecord(job_info(name=JOB, count=count), 1, 0, next=count, done=count), 5)
    jobs.attempts.add(JOB, Attempt(0, 0, A1, EndReason.EXITED, 5, exit_code=0))
    jobs.retire(JOB)
    assert (jobs.attempts.latest(JOB, 0) is not None) is is_kept

"""Finished jobs are kept and evicted under the rules of release 1.0."""

import pytest

from tests.harness.registry.job_story import A1, job_info
from tests.harness.registry.story import Story
from tests.harness.registry.users import JOB, a_story_with_users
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


def finish_jobs(story: Story, client: str, number: int) -> None:
    for each in range(number):
        name = JobName(f"{client}-{each}")
        story.decide(SubmitJob(job_from_fields({"name": name, "command": "x"})), client)
        story.decide(ControlJob(name, JobAction.CANCEL), client)


def kept_after_many_others() -> Story:
    story = a_story_with_users()
    story.decide(ControlJob(JOB, JobAction.CANCEL), "carl")
    finish_jobs(story, "dora", 9)
    return story


def test_the_client_with_the_most_finished_jobs_loses_its_oldest() -> None:
    jobs = kept_after_many_others().state.jobs
    assert list(jobs.records) == [JOB, "dora-7", "dora-8"]
    assert list(jobs.past) == ["dora-3", "dora-4", "dora-5", "dora-6"]


def test_results_are_kept_alike_after_a_snapshot() -> None:
    story = a_story_with_users()
    for client in ("dora", "carl", "olga", "dora", "carl"):
        finish_jobs(story, client, 4)
        reading = SnapshotDecoder()
        for chunk in snapshot_chunks(capture(story.state)):
            reading.take(chunk)
        restored = a_story_with_users()
        restored.state, restored.index = reading.state, story.index
        for each in (story, restored):
            finish_jobs(each, "vera", 3)
            finish_jobs(each, "olga", 3)
        assert restored.state == story.state
        assert list(restored.state.jobs.past) == list(story.state.jobs.past)


def test_a_past_job_does_not_name_the_jobs_that_it_has_waited_for() -> None:
    story = a_story_with_users()
    finish_jobs(story, "carl", 4)
    name = JobName("next")
    info = job_from_fields({"name": name, "command": "x", "after": ["carl-0:any"]})
    story.decide(SubmitJob(info), "carl")
    assert story.state.jobs.records[name].met == ("carl-0",)
    story.decide(ControlJob(name, JobAction.CANCEL), "carl")
    story.state.jobs.retire(name)
    assert story.state.jobs.past[name].met == ()


def test_a_dependency_on_an_evicted_job_without_success_is_refused_with_that_reason() -> None:
    story = kept_after_many_others()
    info = job_from_fields({"name": "next", "command": "x", "after": ["dora-6"]})
    detail = "after: dora-6 did not succeed; submit it again first"
    assert story.decide(SubmitJob(info), "dora") == Refused(RefusalReason.INVALID, detail)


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

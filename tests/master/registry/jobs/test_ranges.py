"""Rules for the followers of ranges."""

import pytest
from msgspec.structs import replace

from tests.harness.registry.job_story import A1, A2, JOB, job_of, report, started, story
from tests.harness.registry.story import Story
from trimast.master.registry.job_commands.reports import StopInstances
from trimast.master.registry.job_commands.starts import AgentAssignment, StartInstances
from trimast.master.registry.jobs.records import JobState, StopReason
from trimast.model.jobs.ranges import MemberRun, RangeResult
from trimast.model.jobs.results import Upload
from trimast.model.task_lifecycle import TaskState


def range_story(count: int = 6) -> Story:
    told = story(count)
    told.decide(StartInstances(JOB, (AgentAssignment(A1, (0,), followers=((1, 2, 3),)),)))
    return told


def result_of(done: int, heir: int | None = None) -> RangeResult:
    return RangeResult(tuple(MemberRun(5, 10 + number) for number in range(done)), heir)


def test_no_other_task_starts_a_follower() -> None:
    assert started(range_story(), (A2, (2, 4))) == ["job.4.0"]


def test_each_member_gets_its_own_record() -> None:
    told = range_story(4)
    report(told, "job.0.0", range_result=result_of(4))
    records = [told.state.jobs.attempts.latest(JOB, number) for number in range(4)]
    assert [record and record.run_ms for record in records] == [10, 11, 12, 13]
    assert told.state.jobs.state_of(job_of(told)) is JobState.DONE
    assert not told.state.jobs.claimed


def test_the_heir_takes_the_resources_and_the_tail_keeps_its_attempt() -> None:
    told = range_story()
    outcome = report(told, "job.0.0", range_result=result_of(2, heir=2))
    assert ([task.info.task_id for task in outcome.began], outcome.freed_on) == (["job.2.0"], ())
    assert started(told, (A2, (1, 2, 3))) == ["job.3.0"]
    report(told, "job.2.0")
    assert job_of(told).done == 3


def test_a_long_first_member_returns_its_followers_while_it_runs() -> None:
    told = range_story()
    report(told, "job.0.0", state=TaskState.RUNNING, range_result=result_of(0, heir=0))
    assert started(told, (A2, (1, 2))) == ["job.1.0", "job.2.0"]


@pytest.mark.parametrize("result", [None, result_of(5), result_of(1, heir=3)])
def test_followers_get_new_attempts_without_a_valid_result(result: RangeResult | None) -> None:
    told = range_story()
    report(told, "job.0.0", range_result=result)
    assert started(told, (A2, (3, 4))) == ["job.3.1", "job.4.0"]


def test_the_heir_of_a_range_that_was_given_up_is_killed() -> None:
    told = range_story()
    told.decide(StopInstances(JOB, (0,), StopReason.LOST))
    assert started(told, (A2, (2,))) == ["job.2.1"]
    outcome = report(told, "job.0.0", range_result=result_of(2, heir=2))
    assert [task.info.task_id for task in outcome.tasks] == ["job.2.0"]


@pytest.mark.parametrize(
    ("reason", "is_stopped"), [(StopReason.PREEMPTED, True), (StopReason.WITHDRAWN, False)]
)
def test_only_a_stop_for_its_resources_applies_to_the_heir(
    reason: StopReason, is_stopped: bool
) -> None:
    told = range_story()
    told.decide(StopInstances(JOB, (0,), reason))
    assert bool(report(told, "job.0.0", range_result=result_of(1, heir=1)).tasks) is is_stopped


def test_cancelled_followers_stay_done_are_stopped_or_never_start() -> None:
    told = range_story()
    told.decide(StopInstances(JOB, (1, 2, 3), StopReason.WITHDRAWN))
    outcome = report(told, "job.0.0", range_result=result_of(2, heir=2))
    assert [task.info.task_id for task in outcome.tasks] == ["job.2.0"]
    assert (job_of(told).done, job_of(told).withdrawn) == (2, 1 << 3)


def test_a_member_whose_results_are_not_stored_fails_alone() -> None:
    told = range_story(4)
    stored = MemberRun(5, 10, upload=Upload.STORED)
    failed = MemberRun(5, 10, upload=Upload.FAILED, state=TaskState.FAILED, message="it is full")
    lost = replace(failed, state=TaskState.LOST)
    outcome = report(told, "job.0.0", range_result=RangeResult((failed, stored, failed, lost)))
    records = [record for n in range(4) if (record := told.state.jobs.attempts.latest(JOB, n))]
    assert [record.is_stored for record in records] == [False, True, False, False]
    assert [record.has_own_failure for record in records] == [True, False, True, False]
    assert (records[2].message, job_of(told).done) == ("it is full", 1)
    assert [update.task_id for update in outcome.reports] == ["job.0.0", "job.2.0", "job.3.0"]
    assert started(told, (A2, (1, 3))) == ["job.3.1"]

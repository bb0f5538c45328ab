"""The effects of status reports and stops on the instances of a job."""

from typing import Any

import pytest

from tests.harness.registry.job_story import A1, JOB, job_info, job_of, report, running_story
from tests.harness.registry.story import Story
from trimast.master.registry.command import Command
from trimast.master.registry.job_commands.reports import StopInstances
from trimast.master.registry.job_commands.submission import (
    ControlJob,
    JobAction,
    ScaleJob,
    SubmitJob,
)
from trimast.master.registry.jobs.attempts import Attempt, EndReason
from trimast.master.registry.jobs.lifecycle import stop_task
from trimast.master.registry.jobs.records import StopReason
from trimast.master.registry.outcome import APPLIED, Applied
from trimast.master.registry.results.holders import count_results_only_on
from trimast.model.ids import TaskId
from trimast.model.jobs.results import Upload
from trimast.model.refusal import Refused
from trimast.model.status_update import RunSummary, StatusReason
from trimast.model.task_lifecycle import TaskState

FIRST = "job.0.0"


def last_attempt(told: Story) -> Attempt:
    attempt = told.state.jobs.attempts.latest(JOB, 0)
    assert attempt is not None
    return attempt


@pytest.mark.parametrize(
    "fields",
    [{"sequence": 2, "fence": 1}, {"sequence": 1}, {"sequence": 2, "state": TaskState.STAGING}],
)
def test_a_stale_report_is_ignored(fields: dict[str, Any]) -> None:
    told = running_story()
    report(told, FIRST, state=TaskState.RUNNING)
    assert report(told, FIRST, **fields).reports == ()


@pytest.mark.parametrize(
    ("was_healthy", "output", "healthy", "message"),
    [
        (False, "503", None, "its health check has failed (503): ended"),
        (False, "", None, "its health check has failed: ended"),
        (True, "200", False, "its health check has failed: ended"),
        (True, "200", None, "ended"),
    ],
)
def test_the_kill_of_an_unhealthy_task_names_the_check(
    was_healthy: bool, output: str, healthy: bool | None, message: str
) -> None:
    told = running_story()
    report(told, FIRST, state=TaskState.RUNNING, healthy=was_healthy, message=output)
    outcome = report(
        told, FIRST, state=TaskState.KILLED, sequence=2, healthy=healthy, message="ended"
    )
    assert outcome.reports[0].message == message


@pytest.mark.parametrize(
    ("service", "message", "held"),
    [(True, "no user", "no user"), (True, "", "its task is invalid"), (False, "no user", "")],
)
def test_an_invalid_task_holds_only_a_service(service: bool, message: str, held: str) -> None:
    told = running_story(service=service)
    report(told, FIRST, state=TaskState.ERROR, message=message)
    assert job_of(told).held == held
    assert last_attempt(told).reason is EndReason.NEVER_STARTED


@pytest.mark.parametrize("state", [TaskState.ERROR, TaskState.FAILED])
def test_no_failure_is_final_during_an_update(state: TaskState) -> None:
    told = running_story(service=True)
    told.decide(SubmitJob(job_info(service=True, command="y").with_policy(final_exit_codes=(3,))))
    report(told, FIRST, state=state, exit_code=3)
    assert job_of(told).held == ""
    assert list(told.state.jobs.waiting[JOB]) == [0]


@pytest.mark.parametrize(
    "command", [ControlJob(JOB, JobAction.CANCEL), StopInstances(JOB, (0,), StopReason.WITHDRAWN)]
)
def test_a_cancelled_instance_does_not_fail(command: Command) -> None:
    told = running_story(retries=0)
    told.decide(command)
    report(told, FIRST, state=TaskState.FAILED, exit_code=3)
    assert job_of(told).failed == 0


def test_a_surplus_instance_does_not_fail() -> None:
    told = running_story(service=True, final_exit_codes=[3])
    told.decide(ScaleJob(JOB, 0))
    report(told, FIRST, state=TaskState.FAILED, exit_code=3)
    assert job_of(told).failed == 0


def test_a_lost_surplus_instance_is_not_replaced() -> None:
    told = running_story(service=True)
    told.decide(ScaleJob(JOB, 0))
    told.decide(StopInstances(JOB, (0,), StopReason.LOST))
    assert told.state.jobs.instance(JOB, 0) is None


def test_a_killed_and_lost_instance_of_a_cancelled_job_does_not_fail() -> None:
    told = running_story()
    stop_task(told.state, TaskId(FIRST))
    told.decide(ControlJob(JOB, JobAction.CANCEL))
    told.decide(StopInstances(JOB, (0,), StopReason.LOST))
    assert job_of(told).failed == 0


@pytest.mark.parametrize("kind", ["service", "gang"])
def test_a_late_success_does_not_count_for_services_and_gangs(kind: str) -> None:
    told = running_story(2, **{kind: True})
    told.decide(StopInstances(JOB, (0,), StopReason.LOST))
    report(told, FIRST)
    assert job_of(told).done == 0


def test_a_lost_task_may_outlive_its_job() -> None:
    told = running_story()
    task = told.state.task_of_instance(JOB, 0)
    told.decide(ControlJob(JOB, JobAction.CANCEL))
    told.decide(StopInstances(JOB, (0,), StopReason.LOST))
    assert told.decide(ControlJob(JOB, JobAction.FORGET)) == APPLIED
    assert told.state.owner_of(task) == ""
    report(told, FIRST, state=TaskState.RUNNING)
    report(told, FIRST, sequence=2)
    assert not told.state.tasks


def test_an_instance_of_a_service_cannot_be_withdrawn() -> None:
    told = running_story(service=True)
    assert isinstance(told.decide(StopInstances(JOB, (0,), StopReason.WITHDRAWN)), Refused)


def test_a_stop_does_not_hide_a_failed_upload() -> None:
    told = running_story()
    told.decide(StopInstances(JOB, (0,), StopReason.DRAINED))
    report(told, FIRST, state=TaskState.KILLED, summary=RunSummary(upload=Upload.FAILED))
    assert last_attempt(told).message == "its agent was drained; its results could not be uploaded"


def test_the_first_reason_of_a_stop_stays() -> None:
    told = running_story()
    for reason in (StopReason.PREEMPTED, StopReason.DRAINED):
        told.decide(StopInstances(JOB, (0,), reason))
    report(told, FIRST, state=TaskState.KILLED)
    assert last_attempt(told).reason is EndReason.PREEMPTED


@pytest.mark.parametrize(
    ("service", "upload", "expected"),
    [(False, Upload.FAILED, {JOB: 1}), (False, Upload.STORED, {}), (True, Upload.FAILED, {})],
)
def test_an_agent_is_needed_for_the_unstored_results_of_batch_jobs(
    service: bool, upload: Upload, expected: dict[str, int]
) -> None:
    told = running_story(service=service)
    report(told, FIRST, summary=RunSummary(upload=upload))
    assert count_results_only_on(told.state, A1) == expected


def test_an_unhealthy_task_that_is_stopped_has_not_failed_its_check() -> None:
    told = running_story()
    told.decide(StopInstances(JOB, (0,), StopReason.DRAINED))
    [update] = report(told, FIRST, state=TaskState.KILLED, healthy=False).reports
    assert update.state is TaskState.KILLED


@pytest.mark.parametrize("stopped", [(), (0,)])
def test_an_attempt_that_is_revoked_during_its_launch_never_started(
    stopped: tuple[int, ...],
) -> None:
    told = running_story()
    told.decide(StopInstances(JOB, stopped, StopReason.DRAINED))
    report(
        told,
        FIRST,
        state=TaskState.KILLED,
        reason=StatusReason.TASK_KILLED_DURING_LAUNCH,
        at_ms=50,
        timestamp_ms=50,
    )
    [attempt] = told.state.jobs.attempts.earlier[JOB]
    assert (attempt.reason, attempt.run_ms) == (EndReason.NEVER_STARTED, 0)


def test_a_success_counts_despite_a_stop() -> None:
    told = running_story(at_most_once=True)
    assert isinstance(told.decide(StopInstances(JOB, (0,), StopReason.DRAINED)), Applied)
    report(told, FIRST)
    assert last_attempt(told).is_success


@pytest.mark.parametrize(
    ("service", "state", "expected"),
    [
        (True, TaskState.FAILED, str(TaskState.FAILED)),
        (True, TaskState.FINISHED, ""),
        (False, TaskState.FAILED, ""),
    ],
)
def test_only_a_failed_service_instance_is_listed_as_failing(
    service: bool, state: TaskState, expected: str
) -> None:
    told = running_story(service=service, retries="always")
    report(told, FIRST, state=state)
    assert told.state.jobs.instances[JOB][0].last_failure == expected
    assert (JOB in told.state.jobs.failing) is bool(expected)


def test_a_lost_attempt_is_not_awaited_and_its_failure_changes_nothing() -> None:
    told = running_story()
    told.decide(StopInstances(JOB, (0,), StopReason.LOST))
    assert not told.state.is_awaited(told.state.task_of_instance(JOB, 0))
    report(told, FIRST, state=TaskState.FAILED, exit_code=3)
    assert last_attempt(told).reason is EndReason.LOST


def test_a_final_exit_code_after_a_time_limit_is_retried() -> None:
    told = running_story(retries=1, final_exit_codes=[3])
    report(
        told,
        FIRST,
        state=TaskState.FAILED,
        exit_code=3,
        reason=StatusReason.MAX_COMPLETION_TIME_REACHED,
    )
    assert job_of(told).failed == 0


def test_a_job_tolerates_exactly_max_failed_failures() -> None:
    told = running_story(2, max_failed=1)
    for task_id in (FIRST, "job.1.0"):
        assert not job_of(told).cancelled
        report(told, task_id, state=TaskState.FAILED)
    assert job_of(told).cancelled


def test_waiting_and_stopping_instances_can_be_withdrawn_and_retried() -> None:
    told = running_story(2)
    told.decide(StopInstances(JOB, (0, 1), StopReason.DRAINED))
    report(told, FIRST, state=TaskState.KILLED)
    told.decide(StopInstances(JOB, (0,), StopReason.DRAINED))
    assert job_of(told).withdrawn == 0
    told.decide(StopInstances(JOB, (0, 1), StopReason.WITHDRAWN))
    report(told, "job.1.0", state=TaskState.KILLED)
    assert job_of(told).withdrawn == 0b11
    told.decide(ControlJob(JOB, JobAction.RETRY))
    assert list(job_of(told).never_tried) == [0, 1]


def test_a_gang_stops_when_one_of_its_instances_is_stopped() -> None:
    told = running_story(2, gang=True)
    assert isinstance(told.decide(StopInstances(JOB, (0,), StopReason.WITHDRAWN)), Refused)
    assert told.decide(StopInstances(JOB, (5,), StopReason.DRAINED)) == APPLIED
    told.decide(StopInstances(JOB, (0,), StopReason.DRAINED))
    reasons = [instance.stopping for instance in told.state.jobs.instances[JOB].values()]
    assert reasons == [StopReason.DRAINED, StopReason.GANG]

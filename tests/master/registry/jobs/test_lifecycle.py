"""Batch jobs and services choose their next step after an attempt has finished."""

import pytest
from msgspec.structs import replace

from tests.harness.leader.led_cluster import a_report
from trimast.master.registry.jobs.lifecycle import (
    HEALTHY_MS,
    LONGEST_DELAY_MS,
    LOSSES_MAX,
    AttemptOutcome,
    FinishedAttempt,
    Result,
    backoff_ms,
    next_step,
    outcome_of,
)
from trimast.master.registry.jobs.records import Instance, StopReason
from trimast.model.ids import AgentId
from trimast.model.jobs.info import JobInfo
from trimast.model.jobs.parser import job_from_fields
from trimast.model.status_update import StatusReason
from trimast.model.task_lifecycle import TaskState

AGENT = AgentId("a1")
BATCH = job_from_fields({"name": "j", "command": ["x"], "retries": 1})
PATIENT = job_from_fields({"name": "j", "command": ["x"], "retries": 20})
SERVICE = job_from_fields({"name": "j", "command": ["x"], "service": True})


def finished_attempt(end: AttemptOutcome, ran_ms: int = 10) -> FinishedAttempt:
    return FinishedAttempt(end, AGENT, ran_ms, at_ms=1_000)


@pytest.mark.parametrize(
    ("end", "failures", "result"),
    [
        (AttemptOutcome.SUCCEEDED, 0, Result.DONE),
        (AttemptOutcome.KILLED, 0, Result.FAILED),
        (AttemptOutcome.INVALID, 0, Result.FAILED),
        (AttemptOutcome.FAILED, 1, Result.FAILED),
    ],
)
def test_batch_instances_that_have_a_result(
    end: AttemptOutcome, failures: int, result: Result
) -> None:
    assert next_step(BATCH, 0, Instance(0, failures=failures), finished_attempt(end)) is result


def test_a_failure_is_retried_later_and_elsewhere() -> None:
    step = next_step(BATCH, 0, Instance(0), finished_attempt(AttemptOutcome.FAILED))
    assert isinstance(step, Instance)
    assert (step.failures, step.avoid, step.is_running) == (1, (AGENT,), False)
    assert 1_500 <= step.not_before_ms <= 2_000


def test_a_lost_instance_starts_again_at_once_and_has_not_failed() -> None:
    step = next_step(BATCH, 0, Instance(0), finished_attempt(AttemptOutcome.LOST))
    assert step == Instance(0, is_running=False, not_before_ms=1_000, losses=1, avoid=(AGENT,))


@pytest.mark.parametrize("reason", list(StopReason))
def test_an_instance_that_the_masters_stopped_has_not_failed(reason: StopReason) -> None:
    step = next_step(
        BATCH, 0, Instance(3, stopping=reason), finished_attempt(AttemptOutcome.KILLED)
    )
    avoided = (AGENT,) if reason is StopReason.MOVED else ()
    assert step == Instance(3, is_running=False, not_before_ms=1_000, avoid=avoided)


@pytest.mark.parametrize("end", list(AttemptOutcome))
def test_services_always_start_again(end: AttemptOutcome) -> None:
    step = next_step(SERVICE, 0, Instance(0, failures=50), finished_attempt(end))
    assert isinstance(step, Instance)


@pytest.mark.parametrize("job", [SERVICE, PATIENT])
def test_a_long_run_resets_the_back_off_and_not_the_number_of_retries(job: JobInfo) -> None:
    step = next_step(
        job, 0, Instance(0, failures=8), finished_attempt(AttemptOutcome.FAILED, HEALTHY_MS)
    )
    assert isinstance(step, Instance)
    assert (step.failures, step.not_before_ms <= 2_000) == (9, True)
    step = next_step(job, 0, step, finished_attempt(AttemptOutcome.FAILED))
    assert isinstance(step, Instance)
    assert (step.failures, 2_000 <= step.not_before_ms <= 3_000) == (10, True)


def test_long_attempts_use_up_the_retries() -> None:
    long = finished_attempt(AttemptOutcome.FAILED, HEALTHY_MS)
    step = next_step(BATCH, 0, Instance(0), long)
    assert isinstance(step, Instance)
    assert next_step(BATCH, 0, step, long) is Result.FAILED


@pytest.mark.parametrize("end", [AttemptOutcome.SUCCEEDED, AttemptOutcome.KILLED])
def test_a_service_that_exits_without_a_failure_starts_again_after_a_second(
    end: AttemptOutcome,
) -> None:
    step = next_step(SERVICE, 0, Instance(0, failures=9), finished_attempt(end))
    assert step == Instance(0, is_running=False, not_before_ms=2_000)


def test_the_back_off_doubles_and_differs_between_instances() -> None:
    delays = [backoff_ms("j.0", failures) for failures in range(1, 40)]
    assert all(500 << n <= delay <= 1_000 << n for n, delay in enumerate(delays[:8]))
    assert max(delays) <= LONGEST_DELAY_MS
    assert len({backoff_ms(f"j.{number}", 5) for number in range(100)}) > 90


def test_the_loss_of_a_prefetched_instance_is_not_counted() -> None:
    instance = Instance(0, losses=2, is_prefetched=True)
    step = next_step(BATCH, 0, instance, finished_attempt(AttemptOutcome.LOST))
    assert step == Instance(0, is_running=False, not_before_ms=1_000, losses=2)


def test_a_kill_during_the_launch_counts_only_if_a_user_ordered_it() -> None:
    update = replace(
        a_report(TaskState.KILLED, 1, fence=1), reason=StatusReason.TASK_KILLED_DURING_LAUNCH
    )
    assert outcome_of(update, is_killed_by_user=True) is AttemptOutcome.KILLED
    assert outcome_of(update, is_killed_by_user=False) is AttemptOutcome.REVOKED


@pytest.mark.parametrize(
    ("instance", "end"),
    [
        (Instance(0, losses=LOSSES_MAX - 1), AttemptOutcome.LOST),
        (Instance(0, is_prefetched=True), AttemptOutcome.FAILED),
    ],
)
def test_frequent_losses_and_failures_after_a_prefetch_count(
    instance: Instance, end: AttemptOutcome
) -> None:
    step = next_step(BATCH.with_policy(retries=None), 0, instance, finished_attempt(end))
    assert isinstance(step, Instance)
    assert step.failures == 1

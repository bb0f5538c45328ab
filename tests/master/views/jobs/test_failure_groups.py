"""Failed attempts are grouped by their cause."""

import random
import string
import uuid

import pytest
from msgspec.structs import replace

from tests.harness.leader.job_cluster import JobCluster
from tests.harness.leader.recorded_attempts import ENDED_MS, a_job_with, an_attempt
from tests.harness.steps import finish_steps
from trimast.master.registry.jobs.attempts import EndReason
from trimast.master.registry.jobs.records import JobRecord
from trimast.master.registry.state import RegistryState
from trimast.master.views.jobs.failure_groups import (
    NUMBERS_SHOWN,
    FailureGroup,
    cause_of,
    select_like,
)
from trimast.master.views.jobs.report import report_job
from trimast.model.ids import AgentId, TaskId
from trimast.model.status_update import RunSummary
from trimast.model.task_lifecycle import TaskState


def groups_of(registry: RegistryState, job: JobRecord) -> list[FailureGroup]:
    return finish_steps(report_job(registry, job, None, ENDED_MS)).failure_groups


@pytest.mark.parametrize(("message", "is_alike"), [("no file 2", True), ("no image", False)])
def test_failures_to_start_are_told_apart_by_their_message(message: str, is_alike: bool) -> None:
    first = an_attempt(reason=EndReason.NEVER_STARTED, message="no file 1")
    second = replace(first, message=message)
    assert (cause_of(first) == cause_of(second)) is is_alike


def test_the_example_is_the_first_instance_that_is_not_retried() -> None:
    registry, job = a_job_with(*(an_attempt(number, exit_code=1) for number in range(3)))
    [group] = groups_of(registry, replace(job, failed=0b110, again=0b001))
    assert (group.number, group.count, group.retried) == (1, 2, 1)
    [group] = groups_of(registry, replace(job, failed=0, again=0b111))
    assert (group.number, group.count, group.retried) == (0, 0, 3)


@pytest.mark.parametrize(("is_stopped", "count"), [(True, 0), (False, 1)])
def test_a_cancellation_before_the_start_is_no_failure(is_stopped: bool, count: int) -> None:
    attempt = an_attempt(reason=EndReason.NEVER_STARTED, is_stopped_before_start=is_stopped)
    registry, job = a_job_with(attempt)
    assert len(groups_of(registry, replace(job, failed=0, again=0b1))) == count


def test_a_group_lists_only_its_first_instances() -> None:
    failures = [an_attempt(number, exit_code=1) for number in range(NUMBERS_SHOWN + 1)]
    [group] = groups_of(*a_job_with(*failures))
    assert (group.count, group.numbers) == (NUMBERS_SHOWN + 1, list(range(NUMBERS_SHOWN)))


def test_an_example_selects_the_failed_instances_of_its_group() -> None:
    attempts = [an_attempt(number, exit_code=code) for number, code in enumerate((1, 0, 2, 1, 1))]
    registry, job = a_job_with(*attempts)
    records = registry.jobs.attempts.of(job.info.name)
    assert finish_steps(select_like(records, "fdffr", attempts[0])) == [0, 3]


@pytest.mark.parametrize(
    "line",
    [
        "/work/job.{number}.0/.slurm.{word:.6}/slurm_script: line 3: train: command not found",
        "No such file: '/scratch/tmp{word:.8}/data.csv'",
        "cat: /tmp/tmp.{word}: Is a directory",
        "cannot open /var/tmp/build-{word:.6}.log",
        "run {id} has diverged at {rate}",
    ],
)
def test_temporary_names_do_not_split_a_group(line: str) -> None:
    generator = random.Random(0)
    count = 200
    registry, job = a_job_with(*(an_attempt(number, exit_code=1) for number in range(count)))
    table = registry.jobs.attempts
    for number in range(count):
        text = line.format(
            number=number,
            word="".join(generator.choices(string.ascii_letters + string.digits, k=10)),
            id=uuid.UUID(int=generator.getrandbits(128)),
            rate=generator.choice([1, -0.5, 1e-7]),
        )
        attempt = an_attempt(number, exit_code=1, last_error_line=text if number else "other")
        table.add(job.info.name, attempt)
    groups = groups_of(registry, replace(job, failed=(1 << count) - 1))
    assert [group.count for group in groups] == [count - 1, 1]


def test_a_group_may_have_more_lines_than_a_job_can_keep(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("trimast.master.registry.jobs.attempts.TEXTS_MAX", 4)
    monkeypatch.setattr("trimast.master.leader.jobs.reports.EXACT_TEXTS_MAX", 2)
    cluster = JobCluster()
    agent_id = AgentId("a1")
    cluster.connect(agent_id)
    cluster.submit(count=6, cpus=0.1, memory=10)
    for task_id in list(cluster.all_running):
        report = cluster.ended(TaskId(task_id), TaskState.FAILED, agent_id)
        summary = RunSummary(last_error_line=f"{task_id}: no file /tmp/tmpab_cdefg")
        cluster.report_from(agent_id, replace(report, exit_code=1, summary=summary))
        cluster.wait(30)
    assert [group.count for group in groups_of(cluster.registry, cluster.job())] == [6]

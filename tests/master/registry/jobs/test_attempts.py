"""The records of attempts: what they say, how long they are kept, and what they cost."""

import tracemalloc
from typing import Any

import pytest
from msgspec.structs import replace

from tests.harness.leader.job_cluster import JobCluster
from tests.harness.leader.stored_jobs import await_eviction, keep_few_jobs, mark_fetched
from trimast.master.registry.job_commands.reports import StopInstances
from trimast.master.registry.job_commands.submission import ControlJob, JobAction
from trimast.master.registry.jobs.attempts import (
    BYTES_PER_INSTANCE,
    TEXTS_MAX,
    Attempt,
    AttemptTable,
    EndReason,
)
from trimast.master.registry.jobs.records import StopReason
from trimast.master.views.jobs.attempts import attempt_rows
from trimast.model.ids import AgentId, JobName, TaskId
from trimast.model.jobs.choices import EARLIER_MAX
from trimast.model.jobs.results import Upload
from trimast.model.status_update import RunSummary, StatusReason
from trimast.model.task_lifecycle import TaskState

JOB, A1 = JobName("job"), AgentId("a1")
FULL = Attempt(
    70,
    2**31,
    A1,
    EndReason.OUT_OF_MEMORY,
    1_800_000_000_123,
    5,
    None,
    9,
    3 << 30,
    7,
    "a",
    "b",
    True,
)


def a_cluster(**fields: Any) -> JobCluster:
    cluster = JobCluster()
    cluster.connect("a1")
    cluster.submit(**fields)
    return cluster


def history(cluster: JobCluster) -> list[tuple[int, str, bool]]:
    rows = attempt_rows(cluster.registry, cluster.job(), range(1))
    return [(row.attempt, row.reason, row.is_deciding) for row in rows]


def test_a_row_keeps_every_field() -> None:
    table = AttemptTable()
    table.add(JOB, FULL)
    assert table.latest(JOB, 70) == table.of(JOB).latest(70) == FULL
    assert [table.latest(JOB, number) for number in (0, 69, 71)] == [None] * 3
    assert list(table.of(JOB).locations(0, 100)) == [(70, (2**31, A1, (A1,), True, True, False))]


def test_earlier_attempts_and_texts_are_bounded() -> None:
    table = AttemptTable()
    for attempt in range(TEXTS_MAX + 1):
        table.add(JOB, replace(FULL, attempt=attempt, last_error_line=f"line {attempt}"))
    assert (len(table.earlier[JOB]), len(table.texts[JOB])) == (EARLIER_MAX, TEXTS_MAX)
    assert table.latest(JOB, 70) == replace(FULL, attempt=TEXTS_MAX, last_error_line="")


@pytest.mark.parametrize("count", [6_400, pytest.param(1_000_000, marks=pytest.mark.long)])
def test_an_instance_costs_at_most_40_bytes(count: int) -> None:
    table, agents = AttemptTable(), [AgentId(f"agent-{n}") for n in range(count // 1_000)]
    tracemalloc.start()
    for number in range(count):
        done = Attempt(number, 0, agents[number % len(agents)], EndReason.EXITED, number, 9, 0)
        table.add(JOB, done)
    used, _ = tracemalloc.get_traced_memory()
    tracemalloc.stop()
    assert used / count <= BYTES_PER_INSTANCE


@pytest.mark.parametrize(
    ("state", "fields", "reason"),
    [
        (TaskState.FINISHED, {"exit_code": 0}, "exited"),
        (TaskState.FAILED, {"exit_code": 3}, "exited"),
        (TaskState.FAILED, {"signal": 11}, "signalled"),
        (TaskState.FAILED, {"reason": StatusReason.CONTAINER_LIMITATION_MEMORY}, "out_of_memory"),
        (TaskState.FAILED, {"reason": StatusReason.MAX_COMPLETION_TIME_REACHED}, "time_limit"),
        (TaskState.FAILED, {"reason": StatusReason.CONTAINER_LAUNCH_FAILED}, "never_started"),
        (TaskState.KILLED, {"healthy": False, "signal": 15}, "health_check"),
        (TaskState.KILLED, {"exit_code": 0}, "killed"),
        (TaskState.FAILED, {"exit_code": 0, "reason": None}, "signalled"),
        (
            TaskState.FAILED,
            {"exit_code": 0, "healthy": False, "reason": StatusReason.COMMAND_EXECUTOR_FAILED},
            "output_missing",
        ),
        (
            TaskState.FAILED,
            {"exit_code": 0, "summary": RunSummary(upload=Upload.FAILED)},
            "upload_failed",
        ),
    ],
)
def test_the_termination_reason_is_recorded(
    state: TaskState, fields: dict[str, Any], reason: str
) -> None:
    cluster = a_cluster()
    cluster.report_from(A1, replace(cluster.ended(TaskId("job.0.0"), state, A1), **fields))
    assert history(cluster) == [(0, reason, True)]
    latest = cluster.registry.jobs.attempts.latest(JOB, 0)
    assert latest is not None
    assert (latest.shell_status == 0) is (state is TaskState.FINISHED)


def test_a_stopped_attempt_has_the_reason_of_the_stop_and_decides_nothing() -> None:
    cluster = a_cluster()
    cluster.decide(StopInstances(JOB, (0,), StopReason.PREEMPTED))
    cluster.end("job.0.0", state=TaskState.KILLED)
    assert history(cluster) == [(0, "preempted", False)]


def test_an_attempt_that_was_given_up_decides_if_it_succeeds_first() -> None:
    cluster = a_cluster()
    cluster.decide(StopInstances(JOB, (0,), StopReason.LOST))
    cluster.wait(50)
    cluster.end("job.0.0")
    cluster.end("job.0.1")
    assert history(cluster) == [(0, "exited", True), (1, "superseded", False)]


def test_a_stale_list_of_lost_results_changes_nothing() -> None:
    cluster = a_cluster()
    cluster.end("job.0.0")
    retry = ControlJob(JOB, JobAction.RETRY, lost=((0, 0), (0, 0), (10**15, 0)))
    for expected in (["job.0.1"], []):
        cluster.decide(retry)
        cluster.wait(50)
        assert cluster.all_running == expected
        cluster.end(*expected)
    assert (cluster.job().done, history(cluster)) == (
        1,
        [(0, "exited", False), (1, "exited", True)],
    )


def test_records_leave_with_their_job(monkeypatch: pytest.MonkeyPatch) -> None:
    keep_few_jobs(monkeypatch)
    cluster = JobCluster()
    cluster.connect("a1")
    for name in "abc":
        cluster.end(f"{cluster.submit(name=name)}.0.0")
        mark_fetched(cluster, name)
    await_eviction(cluster)
    assert cluster.registry.jobs.attempts.jobs == ["b", "c"]
    cluster.order(JobName("c"), JobAction.FORGET)
    assert cluster.registry.jobs.attempts.jobs == ["b"]


def test_locations_cover_exactly_the_range() -> None:
    table = AttemptTable()
    for number in range(4):
        table.add(JOB, replace(FULL, number=number))
    assert [number for number, _ in table.of(JOB).locations(1, 3)] == [1, 2]


@pytest.mark.parametrize(
    ("reason", "exit_code", "is_failure", "status"),
    [
        (EndReason.EXITED, 0, False, 0),
        (EndReason.EXITED, 3, True, 3),
        (EndReason.EXITED, None, True, 1),
        (EndReason.DRAINED, 0, False, 1),
    ],
)
def test_only_an_exit_with_0_is_a_success(
    reason: EndReason, exit_code: int | None, is_failure: bool, status: int
) -> None:
    attempt = Attempt(1, 0, A1, reason, 5, exit_code=exit_code)
    assert (attempt.is_failure, attempt.shell_status) == (is_failure, status)
    table = AttemptTable()
    table.add(JOB, attempt)
    records = table.of(JOB)
    [[span]] = records.spans()
    assert (span.ending is None) is (status == 0)
    assert bool(records.unstored) is (status == 0)
    assert records.latest(0) is None


def test_a_late_success_swaps_places_with_the_latest_attempt() -> None:
    table = AttemptTable()
    for attempt in (0, 1, 0):
        table.add(JOB, Attempt(0, attempt, A1, EndReason.EXITED, 5, exit_code=0))
    assert [earlier.attempt for earlier in table.earlier[JOB]] == [1]
    assert table.of(JOB).unstored == [(A1, 1)]


def test_a_stop_before_the_start_is_recorded() -> None:
    cluster = a_cluster()
    cluster.decide(StopInstances(JOB, (0,), StopReason.MOVED))
    cluster.end("job.0.0", state=TaskState.DROPPED)
    [attempt] = cluster.registry.jobs.attempts.earlier[JOB]
    assert attempt.is_stopped_before_start

"""Use is added up by role, user or job, with tasks that still run."""

from datetime import date

import pytest
from msgspec.structs import replace

from tests.harness.leader.led_cluster import FRAMEWORK, TASK, a_report, a_task
from tests.harness.registry.story import Story, a_story_with_a_task
from trimast.master.registry.clock import ClockReading
from trimast.master.registry.cluster.usage import (
    FIRST_DATE,
    RETENTION_MONTHS,
    UsageKey,
    record_usage,
)
from trimast.master.registry.epochs import BeginEpoch
from trimast.master.registry.frameworks.tasks import LaunchTask, UpdateTaskStatus
from trimast.master.registry.snapshot import capture
from trimast.master.registry.versions import AdoptRules
from trimast.master.server.registry_codec import SnapshotDecoder, snapshot_chunks
from trimast.master.views.cluster.usage import UsageBy, UsageRow, choose_period, usage_rows
from trimast.model.ids import MasterId, TaskId, TaskKey
from trimast.model.resources import Resources
from trimast.model.task_lifecycle import TaskState
from trimast.model.units import DAY_MS

NOW_MS = 20 * DAY_MS
HOUR_MS = 3_600_000
CORES = Resources.of({"cpus": 2_000, "mem": 1_024_000, "gpus": 1_000})


@pytest.mark.parametrize(
    ("by", "names"),
    [
        (UsageBy.ROLE, {"eng": 5.0, "ops": 2.0}),
        (UsageBy.USER, {"ann": 4.0, "": 3.0}),
        (UsageBy.JOB, {"web": 4.0, "test": 3.0}),
    ],
)
def test_use_is_added_up(by: UsageBy, names: dict[str, float]) -> None:
    state = a_story_with_a_task().state
    running = state.tasks[TaskKey(FRAMEWORK, TASK)]
    state.tasks[TaskKey(FRAMEWORK, TASK)] = replace(running, role="eng", launched_at_ms=0)
    for role, began_ms in (("eng", NOW_MS), ("ops", NOW_MS), ("eng", 0)):
        record_usage(state.usage, UsageKey(role, "ann", "web"), CORES, began_ms, began_ms + HOUR_MS)
    rows = list(filter(None, usage_rows(state, range(20, 21), NOW_MS + 3 * HOUR_MS, [by])))
    assert {row.name: row.cpu_hours for row in rows} == names
    assert UsageRow("ops", 2.0, 1.0, 1.0, ("ops",)) in rows or by is not UsageBy.ROLE


@pytest.mark.parametrize("period_ms", [HOUR_MS, 7 * DAY_MS, 92 * DAY_MS])
def test_running_and_finished_tasks_count_for_the_same_period(period_ms: int) -> None:
    state = a_story_with_a_task().state
    [task] = state.tasks.values()
    now_ms = 720 * DAY_MS + 5 * HOUR_MS
    record_usage(state.usage, UsageKey("finished", "", ""), task.info.resources, 0, now_ms)
    period = choose_period(state.clock, now_ms, [UsageBy.ROLE], period_ms=period_ms)
    finished, running = filter(None, usage_rows(state, period, now_ms, [UsageBy.ROLE]))
    assert finished.cpu_hours == running.cpu_hours


def ms_of(day: str, hour: int = 0) -> int:
    return (date.fromisoformat(day) - FIRST_DATE).days * DAY_MS + hour * HOUR_MS


@pytest.mark.parametrize(
    ("first", "last", "by", "error"),
    [
        (None, None, UsageBy.ROLE, "at most 92d"),
        (None, date(2026, 12, 31), UsageBy.ROLE, "needs a first date"),
        (date(2026, 12, 2), date(2026, 12, 1), UsageBy.ROLE, "is after"),
        (date(2026, 1, 2), date(2026, 1, 31), UsageBy.ROLE, "whole months"),
        (date(2026, 1, 1), date(2026, 1, 30), UsageBy.ROLE, "whole months"),
        (date(2026, 1, 1), None, UsageBy.JOB, "do not sum by job"),
    ],
)
def test_a_period_that_is_not_kept_is_refused(
    first: date | None, last: date | None, by: UsageBy, error: str
) -> None:
    now_ms = ms_of("2027-01-04")
    with pytest.raises(ValueError, match=error):
        choose_period(
            ClockReading(), now_ms, [by], period_ms=93 * DAY_MS, first_date=first, last_date=last
        )


def test_a_role_includes_its_descendants() -> None:
    state = Story().state
    for role, user in (("bio", "ann"), ("bio/lab", "ann"), ("bio/lab", "cho")):
        record_usage(state.usage, UsageKey(role, user, "fit"), CORES, 0, HOUR_MS)
    rows = filter(None, usage_rows(state, range(1), HOUR_MS, [UsageBy.ROLE, UsageBy.USER]))
    hours = {row.name: row.gpu_hours for row in rows}
    assert hours == {"bio ann": 2, "bio cho": 1, "bio/lab ann": 1, "bio/lab cho": 1}


def fail_over(story: Story) -> None:
    """Continue with a leader that has started from a snapshot."""
    decoder = SnapshotDecoder()
    for chunk in snapshot_chunks(capture(story.state)):
        decoder.take(chunk)
    story.state = decoder.state
    story.decide(BeginEpoch(MasterId("m2")), epoch=story.state.epoch + 1)


def finish_task(story: Story, at_ms: int) -> None:
    story.at_ms = at_ms
    [task] = (task for task in story.state.tasks.values() if task.holds_resources)
    report = a_report(TaskState.FAILED, 1, fence=task.fence)
    story.decide(UpdateTaskStatus(replace(report, task_id=task.info.task_id)))


def test_the_sums_of_months_equal_those_of_the_tasks_for_years() -> None:
    story = a_story_with_a_task()
    finish_task(story, story.at_ms)
    story.decide(AdoptRules(4))
    runs = [
        (ms_of("2026-11-30", 22), ms_of("2026-12-01", 3)),
        (ms_of("2026-12-31", 23), ms_of("2027-07-01", 5)),
        (ms_of("2027-07-31", 20), ms_of("2027-08-01", 1)),
        (ms_of("2031-10-01", 1), ms_of("2031-10-01", 2)),
    ]
    expected: dict[str, float] = {}
    for start_ms, end_ms in runs:
        story.at_ms = start_ms
        story.decide(LaunchTask(FRAMEWORK, a_task(TaskId(str(start_ms)))))
        for hour_ms in range(start_ms, end_ms, HOUR_MS):
            month = f"{date.fromordinal(FIRST_DATE.toordinal() + hour_ms // DAY_MS):%Y-%m}"
            expected[month] = expected.get(month, 0) + 1
        period = range(ms_of("2026-11-01") // DAY_MS, end_ms // DAY_MS + 1)
        for is_running in (True, False):
            if not is_running:
                finish_task(story, end_ms)
            fail_over(story)
            rows = filter(None, usage_rows(story.state, period, end_ms, [UsageBy.MONTH]))
            assert {row.name: row.cpu_hours for row in rows} == expected
    assert len(story.state.usage) == 1


@pytest.mark.parametrize(("rules", "months"), [(3, 0), (4, RETENTION_MONTHS)])
def test_months_are_bounded_and_wait_for_the_rules_of_2_0(rules: int, months: int) -> None:
    story = a_story_with_a_task()
    story.decide(AdoptRules(rules))
    finish_task(story, ms_of("1980-01-01"))
    assert len(story.state.monthly_usage) == months

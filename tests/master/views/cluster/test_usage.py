"""Use is added up by role, user or job, with tasks that still run."""

import pytest
from msgspec.structs import replace

from tests.harness.leader.led_cluster import FRAMEWORK, TASK
from tests.harness.registry.story import a_story_with_a_task
from trimast.master.registry.cluster.usage import UsageKey, record_usage
from trimast.master.views.cluster.usage import UsageBy, UsageRow, usage_rows, validate_period
from trimast.model.ids import TaskKey
from trimast.model.resources import Resources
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
    rows = [row for row in usage_rows(state, NOW_MS, NOW_MS + 3 * HOUR_MS, by) if row is not None]
    assert {row.name: row.cpu_hours for row in rows} == names
    assert UsageRow("ops", 2.0, 1.0, 1.0) in rows or by is not UsageBy.ROLE


@pytest.mark.parametrize("period_ms", [HOUR_MS, 7 * DAY_MS, 92 * DAY_MS])
def test_running_and_finished_tasks_count_for_the_same_period(period_ms: int) -> None:
    state = a_story_with_a_task().state
    [task] = state.tasks.values()
    now_ms = 720 * DAY_MS + 5 * HOUR_MS
    record_usage(state.usage, UsageKey("finished", "", ""), task.info.resources, 0, now_ms)
    finished, running = filter(None, usage_rows(state, now_ms - period_ms, now_ms, UsageBy.ROLE))
    assert validate_period(period_ms) is None
    assert finished.cpu_hours == running.cpu_hours


def test_a_period_that_is_not_kept_is_refused() -> None:
    assert "at most 92d" in str(validate_period(730 * DAY_MS))

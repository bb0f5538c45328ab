"""The usage of finished tasks is charged to their users."""

from msgspec.structs import replace

from tests.harness.leader.led_cluster import FRAMEWORK, FRAMEWORK_INFO, TASK, a_report
from tests.harness.registry.story import a_story_with_a_task
from trimast.master.registry.cluster.usage import (
    RETENTION_DAYS,
    ROLES_PER_USER_MAX,
    USES_MAX,
    Usage,
    UsageKey,
    record_usage,
)
from trimast.master.registry.frameworks.tasks import UpdateTaskStatus
from trimast.model.ids import TaskKey
from trimast.model.resources import Resources
from trimast.model.task_lifecycle import TaskState
from trimast.model.units import DAY_MS

CORE = Resources.of({"cpus": 1_000})
ANN = UsageKey("eng", "ann", "web")


def test_a_task_is_counted_for_each_day_on_which_it_ran() -> None:
    usage: Usage = {}
    record_usage(usage, ANN, CORE, DAY_MS - 2_000, 2 * DAY_MS + 500)
    cores = {day: uses[ANN].scalar_milli("cpus") for day, uses in usage.items()}
    assert cores == {0: 2_000, 1: 86_400_000, 2: 500}


def test_a_clock_that_went_back_counts_nothing() -> None:
    usage: Usage = {}
    record_usage(usage, ANN, CORE, 5_000, 4_000)
    assert usage == {}


def test_old_days_are_forgotten_and_very_many_uses_keep_only_their_owner() -> None:
    usage: Usage = {}
    record_usage(usage, ANN, CORE, 0, 1_000)
    today_ms = RETENTION_DAYS * DAY_MS
    for number in range(USES_MAX + 2):
        record_usage(usage, ANN._replace(work=str(number)), CORE, today_ms, today_ms + 1_000)
    assert [*usage] == [RETENTION_DAYS]
    assert usage[RETENTION_DAYS][ANN._replace(work="")] == CORE.times(2)


def test_usage_is_counted_when_a_task_finishes() -> None:
    story = a_story_with_a_task()
    task = story.state.tasks[TaskKey(FRAMEWORK, TASK)]
    story.state.tasks[TaskKey(FRAMEWORK, TASK)] = replace(
        task, launched_at_ms=7 - 2_000, role="eng"
    )
    story.state.held[FRAMEWORK] = {"eng": story.state.held_by(FRAMEWORK)}
    story.decide(UpdateTaskStatus(a_report(TaskState.FAILED, 1, fence=task.fence)))
    used = [
        (use, row.scalar_milli("cpus"))
        for day in story.state.usage.values()
        for use, row in day.items()
    ]
    assert sum(milli for _, milli in used) == 2_000
    assert {use for use, _ in used} == {
        UsageKey("eng", FRAMEWORK_INFO.principal, FRAMEWORK_INFO.name)
    }


def test_invented_roles_add_a_limited_number_of_keys() -> None:
    roles = USES_MAX + 2 * ROLES_PER_USER_MAX
    usage: Usage = {}
    for number in range(roles):
        use = UsageKey(str(number), "mal", "job")
        record_usage(usage, use, CORE, 0, 1_000)
    assert len(usage[0]) == USES_MAX + ROLES_PER_USER_MAX + 1
    record_usage(usage, ANN, CORE, 0, 1_000)
    assert ANN._replace(work="") in usage[0]

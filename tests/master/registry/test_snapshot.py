"""Restoring a snapshot rebuilds the indexes of the registry."""

from msgspec.structs import replace

from tests.harness.leader.led_cluster import FRAMEWORK, TASK, a_report, a_task
from tests.harness.registry.story import a_story_with_a_task
from trimast.master.registry.records import TaskRecord
from trimast.master.registry.snapshot import replace_all
from trimast.master.registry.state import RegistryState
from trimast.model.ids import ExecutorId, TaskId
from trimast.model.resources import Resources
from trimast.model.task import ExecutorInfo
from trimast.model.task_lifecycle import TaskState


def test_a_restored_state_replaces_the_old_one_in_place() -> None:
    state = RegistryState()
    restored = a_story_with_a_task().state
    replace_all(state, restored)
    assert state == restored


def test_restored_tasks_hold_their_executor_once_and_only_while_they_run() -> None:
    executor = ExecutorInfo(ExecutorId("shared"), resources=Resources.of({"cpus": 100}))
    simple = replace(a_task(), resources=Resources.of({"cpus": 1_000}))
    sharing = replace(simple, executor=executor)
    tasks = [
        TaskRecord(FRAMEWORK, replace(info, task_id=TaskId(name)), 1, 0, task_state)
        for name, info, task_state in (
            ("a", sharing, TaskState.FINISHED),
            ("b", simple, TaskState.FINISHED),
            ("c", sharing, TaskState.RUNNING),
            ("d", sharing, TaskState.RUNNING),
        )
    ]
    state = RegistryState()
    state.restore_tasks(tasks)
    held = Resources.of({"cpus": 2_100})
    assert state.held_by(FRAMEWORK) == held


def test_restoring_tasks_builds_the_same_indexes_as_adding_them() -> None:
    large = TaskRecord(FRAMEWORK, replace(a_task(TaskId("large")), data=bytes(5_000)), 1, 0)
    reported = TaskRecord(
        FRAMEWORK, a_task(), 1, 0, reports=(a_report(TaskState.RUNNING, 1, fence=1),)
    )
    added = RegistryState()
    added.index_task(large)
    added.index_task(reported)
    restored = RegistryState()
    restored.restore_tasks([large, reported])
    assert restored == added
    assert restored.task_ids_with_reports(FRAMEWORK) == [TASK]

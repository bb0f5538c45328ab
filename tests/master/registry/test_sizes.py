"""The account of each framework's memory follows its tasks and operations."""

from msgspec.structs import replace

from master.registry.frameworks import RemoveFramework, RetireTasks
from master.registry.launches import LaunchTask
from master.registry.operations import AcknowledgeOperation
from master.registry.sizes import RECORD_BYTES
from master.registry.tasks import AcknowledgeStatusUpdate, UpdateTaskStatus
from tests.master.led_cluster import FRAMEWORK, TASK, a_report, a_task
from tests.master.registry.test_apply import a_story_with_a_task
from tests.master.registry.test_operations import OPERATION, registry_with_operation
from trimast.model.command import CommandInfo
from trimast.model.ids import TaskId
from trimast.model.task_lifecycle import TaskState

OTHER = TaskId("t2")


def test_small_tasks_take_the_same() -> None:
    state = a_story_with_a_task().state
    assert state.bytes_taken_by(FRAMEWORK) == RECORD_BYTES
    assert not state.extra_bytes


def test_all_that_a_framework_describes_counts_until_the_task_is_forgotten() -> None:
    story = a_story_with_a_task()
    command = CommandInfo("x", arguments=("",) * 1_000, environment=(("A", "x" * 5_000),))
    large = replace(a_task(OTHER), command=command, labels=(("a", "x" * 7_000),), data=b"x" * 9_000)
    story.decide(LaunchTask(FRAMEWORK, large))
    launched = story.state.bytes_taken_by(FRAMEWORK)
    assert 77_000 < launched < 80_000
    running = replace(a_report(TaskState.RUNNING, 1, fence=story.index, task_id=OTHER))
    story.decide(UpdateTaskStatus(replace(running, data=b"x" * 4_000)))
    assert story.state.bytes_taken_by(FRAMEWORK) == launched + 4_000
    story.decide(AcknowledgeStatusUpdate(FRAMEWORK, OTHER, running.uuid))
    assert story.state.bytes_taken_by(FRAMEWORK) == launched + 4_000, "the latest is kept"
    story.decide(RemoveFramework(FRAMEWORK, None))
    story.decide(RetireTasks(FRAMEWORK, (TASK, OTHER)))
    for task_id, fence, sequence in ((TASK, 4, 1), (OTHER, running.fence, 2)):
        ended = a_report(TaskState.KILLED, sequence, fence=fence, task_id=task_id)
        story.decide(UpdateTaskStatus(ended))
    assert story.state.bytes_taken_by(FRAMEWORK) == 0


def test_operations_count_until_they_are_acknowledged_or_their_framework_is_removed() -> None:
    for is_removed in (False, True):
        registry = registry_with_operation()
        state = registry.state
        assert state.bytes_taken_by(FRAMEWORK) > RECORD_BYTES
        record = state.operation(FRAMEWORK, OPERATION)
        assert record is not None
        registry.do(
            RemoveFramework(FRAMEWORK, None)
            if is_removed
            else AcknowledgeOperation(FRAMEWORK, OPERATION, record.uuid)
        )
        assert state.bytes_taken_by(FRAMEWORK) == 0

"""The registry keeps only the displayed fields of finished tasks and frameworks."""

from typing import Any

import pytest
from msgspec.structs import replace

from tests.harness.leader.led_cluster import (
    AGENT,
    AGENT_INFO,
    FRAMEWORK,
    FRAMEWORK_INFO,
    TASK,
    a_report,
    a_task,
)
from tests.harness.registry.operations import OPERATION, registry_with_operation
from tests.harness.registry.story import Story, a_story_with_a_task
from trimast.master.registry.access.ownership import owner_of_framework
from trimast.master.registry.cluster.agents import AdmitAgent
from trimast.master.registry.frameworks.registration import (
    AdmitFramework,
    RemoveFramework,
    RetireTasks,
)
from trimast.master.registry.frameworks.reservations import AcknowledgeOperation
from trimast.master.registry.frameworks.tasks import (
    AcknowledgeStatusUpdate,
    LaunchTask,
    UpdateTaskStatus,
)
from trimast.master.registry.records import TaskRecord
from trimast.master.registry.retention import (
    RECORD_BYTES,
    RESOURCES_CHARS_MAX,
    TEXT_CHARS_MAX,
    extra_size_of,
    truncate_task,
    truncate_update,
)
from trimast.master.registry.snapshot import capture
from trimast.master.server.registry_codec import SnapshotDecoder, snapshot_chunks
from trimast.master.views.rows import task_row
from trimast.model.checks import Check, HealthCheck, Probe, ProbeKind
from trimast.model.command import CommandInfo, Uri
from trimast.model.container import ContainerInfo, ContainerStatus, ImageInfo, Volume
from trimast.model.framework import FrameworkInfo
from trimast.model.ids import ExecutorId, FrameworkId, TaskId
from trimast.model.resources import Resources
from trimast.model.status_update import StatusUpdate
from trimast.model.task import NO_COMMAND, ExecutorInfo, ExecutorKind, TaskInfo
from trimast.model.task_lifecycle import TaskState

LONG = "x" * 50_000
MANY = tuple((f"{number}", "value") for number in range(5_000))
PROGRAM = CommandInfo(LONG, False, (LONG, LONG), MANY, "web")
SCATTERED = Resources.of({"cpus": 500}, {"ports": [(port, port) for port in range(1, 999, 2)]})
IMAGE = ImageInfo("alpine", is_docker=True, volumes=(Volume("/a", "/" + LONG),))
LARGE = replace(
    a_task(), name=LONG, resources=SCATTERED, command=PROGRAM, labels=MANY, data=LONG.encode()
)
LARGE_TASKS = {
    "command": LARGE,
    "image": replace(LARGE, container=ContainerInfo(image=IMAGE)),
    "image without a command": replace(
        LARGE, command=CommandInfo("", shell=False), container=ContainerInfo(image=IMAGE)
    ),
    "custom executor": replace(
        LARGE,
        command=NO_COMMAND,
        executor=ExecutorInfo(ExecutorId("e"), command=PROGRAM, labels=MANY, data=b"x" * 9_999),
    ),
    "default executor": replace(
        LARGE, executor=ExecutorInfo(ExecutorId("e"), ExecutorKind.DEFAULT, labels=MANY)
    ),
    "health check": replace(
        LARGE, health_check=HealthCheck(Check(Probe(ProbeKind.COMMAND, PROGRAM)))
    ),
    "ports only": replace(LARGE, resources=Resources.of({}, {"ports": SCATTERED.ranges[0][1]})),
}


def a_story() -> Story:
    story = Story()
    agent = replace(AGENT_INFO, resources=Resources.of({"cpus": 2_000}, {"ports": [(1, 999)]}))
    story.decide(AdmitAgent(AGENT, agent))
    story.decide(AdmitFramework(FRAMEWORK, FRAMEWORK_INFO))
    return story


def end(story: Story, task: TaskInfo) -> StatusUpdate:
    story.decide(LaunchTask(FRAMEWORK, task))
    ended = a_report(TaskState.FAILED, 1, fence=story.index)
    ended = replace(ended, message="no room" + LONG, data=b"x" * 9_999, labels=MANY, exit_code=3)
    story.decide(UpdateTaskStatus(ended))
    return ended


def bytes_in_snapshot(story: Story) -> int:
    """After it was read again, which must be possible."""
    reading = SnapshotDecoder()
    chunks = list(snapshot_chunks(capture(story.state)))
    for chunk in chunks:
        reading.take(chunk)
    assert reading.state == story.state
    return sum(map(len, chunks))


@pytest.mark.parametrize("task", LARGE_TASKS.values(), ids=LARGE_TASKS)
def test_a_finished_task_keeps_what_is_shown_and_can_be_read_again(task: TaskInfo) -> None:
    story = a_story()
    ended = end(story, task)
    [waiting] = story.state.tasks.values()
    assert waiting.reports == (ended,), "its framework receives all of it"
    assert story.state.used_on(AGENT).is_empty
    story.decide(AcknowledgeStatusUpdate(FRAMEWORK, ended.task_id, ended.uuid))
    [kept] = story.state.completed_tasks.values()
    assert bytes_in_snapshot(story) < 5_000
    row = task_row(story.state, kept)
    assert (row.id, row.state, row.exit_code) == ("t1", "failed", 3)
    assert row.message.startswith("no room")
    assert kept.info.command.user == task.command.user


def test_a_small_task_stays_as_it_is() -> None:
    story = a_story()
    task = replace(a_task(resources=Resources.of({"cpus": 100})), labels=(("app", "web"),))
    ended = end(story, task)
    story.decide(AcknowledgeStatusUpdate(FRAMEWORK, ended.task_id, ended.uuid))
    [kept] = story.state.completed_tasks.values()
    assert kept.info == task


def test_a_finished_framework_keeps_its_name_and_owner() -> None:
    story = a_story()
    roles = tuple(f"role{number}" for number in range(900))
    large = FrameworkInfo(
        LONG, LONG, roles=roles, principal="carl", hostname=LONG, webui_url=LONG, labels=MANY
    )
    framework_id = FrameworkId("f2")
    story.decide(AdmitFramework(framework_id, large))
    story.decide(RemoveFramework(framework_id, None))
    [kept] = story.state.completed_frameworks.values()
    assert (kept.info.name, kept.info.roles) == (LONG[:300], roles[:10])
    assert owner_of_framework(story.state, framework_id) == "carl"
    assert len(repr(kept)) < 3_000


def test_listings_show_when_and_where_a_finished_task_has_run() -> None:
    story = a_story()
    story.decide(LaunchTask(FRAMEWORK, a_task(resources=Resources.of({"cpus": 100}))))
    container = ContainerStatus("7-ab", 42, "10.0.0.7")
    states = (TaskState.STARTING, TaskState.RUNNING, TaskState.RUNNING, TaskState.FINISHED)
    reports = [
        replace(a_report(state, number, fence=story.index), container=container, data=b"x" * 999)
        for number, state in enumerate(states, 1)
    ]
    story.decide(UpdateTaskStatus(reports[1], (reports[0],)))
    for report in reports[2:]:
        story.decide(UpdateTaskStatus(report))
    for report in reports:
        story.decide(AcknowledgeStatusUpdate(FRAMEWORK, report.task_id, report.uuid))
    [kept] = story.state.completed_tasks.values()
    starting, _, running, finished = (replace(report, data=b"") for report in reports)
    assert kept.statuses == (starting, running, finished)
    assert bytes_in_snapshot(story) < 5_000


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
        registry.decide(
            RemoveFramework(FRAMEWORK, None)
            if is_removed
            else AcknowledgeOperation(FRAMEWORK, OPERATION, record.uuid)
        )
        assert state.bytes_taken_by(FRAMEWORK) == 0


def test_a_single_long_text_is_truncated_and_a_small_record_is_not_copied() -> None:
    def tasks_with(text: str) -> list[TaskRecord]:
        info = replace(a_task(), command=CommandInfo("x"))
        task = TaskRecord(FRAMEWORK, info, 1, 0)
        return [
            replace(task, info=replace(info, name=text)),
            replace(task, info=replace(info, command=CommandInfo(text))),
            replace(task, latest=replace(a_report(TaskState.FAILED, 1, fence=1), message=text)),
        ]

    small = tasks_with(LONG[:TEXT_CHARS_MAX])
    assert list(map(truncate_task, tasks_with(LONG))) == small
    assert all(truncate_task(task) is task for task in small)


def test_a_long_limitation_is_truncated() -> None:
    update = replace(a_report(TaskState.FAILED, 1, fence=1), limitation=SCATTERED)
    assert len(str(truncate_update(update).limitation)) <= RESOURCES_CHARS_MAX


@pytest.mark.parametrize(
    ("size", "extra"), [(RECORD_BYTES, 0), (RECORD_BYTES + 1, RECORD_BYTES + 1)]
)
def test_a_task_costs_extra_only_above_the_minimum_size(size: int, extra: int) -> None:
    info = replace(a_task(), name="", command=CommandInfo("x" * size))
    assert extra_size_of(TaskRecord(FRAMEWORK, info, 1, 0)) == extra


LONG_CHECK = Check(Probe(ProbeKind.COMMAND, command=PROGRAM))


@pytest.mark.parametrize(
    "fields",
    [
        {"data": LONG.encode()},
        {"labels": (("a", LONG),)},
        {"container": ContainerInfo(image=IMAGE)},
        {"executor": ExecutorInfo(ExecutorId("e"), command=CommandInfo(LONG))},
        {"check": LONG_CHECK},
        {"health_check": HealthCheck(LONG_CHECK)},
        {"command": CommandInfo("x", arguments=(LONG,))},
        {"command": CommandInfo("x", environment=(("A", LONG),))},
        {"command": CommandInfo("x", uris=(Uri(LONG),))},
    ],
)
def test_each_large_field_is_counted_and_truncated_on_its_own(fields: dict[str, Any]) -> None:
    task = TaskRecord(FRAMEWORK, replace(a_task(), **fields), 1, 0)
    assert extra_size_of(task) >= len(LONG)
    assert extra_size_of(truncate_task(task)) == 0


def test_unacknowledged_updates_are_all_counted_and_not_truncated() -> None:
    update = replace(a_report(TaskState.RUNNING, 1, fence=1), labels=(("a", LONG),))
    task = TaskRecord(FRAMEWORK, a_task(), 1, 0, reports=(update, update), latest=update)
    assert extra_size_of(task) >= 2 * len(LONG)
    assert truncate_task(task) is task
    assert truncate_update(update).labels == ()

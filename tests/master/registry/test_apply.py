"""The same commands give the same state, and commands of old leaders are refused."""

import pytest
from msgspec.structs import replace

from tests.harness.leader.led_cluster import (
    AGENT,
    AGENT_INFO,
    FRAMEWORK,
    FRAMEWORK_INFO,
    ONE_CORE,
    TASK,
    TWO_CORES,
    a_report,
    a_task,
)
from tests.harness.registry.every_command import EVERY_COMMAND
from tests.harness.registry.story import Story, a_story_with_a_task
from trimast.master.registry.cluster.agents import AdmitAgent, MarkAgentUnreachable
from trimast.master.registry.command import Command
from trimast.master.registry.epochs import BeginEpoch
from trimast.master.registry.frameworks.registration import (
    AdmitFramework,
    MarkFrameworkDisconnected,
    RemoveFramework,
    RetireTasks,
)
from trimast.master.registry.frameworks.tasks import (
    AcknowledgeStatusUpdate,
    LaunchTask,
    MarkTaskGone,
    UpdateTaskStatus,
)
from trimast.master.registry.outcome import APPLIED, Applied, Outcome
from trimast.master.registry.records import FrameworkState, KillRequest
from trimast.master.registry.state import COMPLETED_TASKS_MAX
from trimast.model.ids import AgentId, FrameworkId, MasterId, TaskId, TaskKey
from trimast.model.refusal import RefusalReason, Refused
from trimast.model.task_lifecycle import TaskState


def reason_of(outcome: Outcome) -> RefusalReason:
    assert isinstance(outcome, Refused)
    return outcome.reason


@pytest.mark.parametrize("command", EVERY_COMMAND[1:], ids=lambda each: type(each).__name__)
def test_commands_of_earlier_epochs_are_refused(command: Command) -> None:
    story = a_story_with_a_task()
    story.decide(BeginEpoch(MasterId("m2")))
    before = repr(story.state)
    assert reason_of(story.decide(command, epoch=1)) is RefusalReason.STALE_EPOCH
    assert repr(story.state) == before


@pytest.mark.parametrize("command", EVERY_COMMAND, ids=lambda each: type(each).__name__)
def test_every_command_can_be_applied_to_an_empty_registry(command: Command) -> None:
    assert isinstance(Story().decide(command), Applied | Refused)


def test_an_epoch_begins_with_its_leader() -> None:
    story = Story()
    story.decide(BeginEpoch(MasterId("m2")))
    assert (story.state.epoch, story.state.leader_id) == (2, "m2")


def test_the_fence_of_a_launch_is_its_log_index() -> None:
    story = a_story_with_a_task()
    assert story.state.tasks[TaskKey(FRAMEWORK, TASK)].fence == story.index


def test_an_agent_is_never_promised_more_than_it_has() -> None:
    story = a_story_with_a_task()
    assert isinstance(story.decide(LaunchTask(FRAMEWORK, a_task(TaskId("t2")))), Applied)
    third = story.decide(LaunchTask(FRAMEWORK, a_task(TaskId("t3"))))
    assert reason_of(third) is RefusalReason.NOT_ENOUGH_RESOURCES
    assert story.state.used_on(AGENT) == TWO_CORES


def test_a_launch_needs_a_framework_an_agent_and_a_new_id() -> None:
    story = a_story_with_a_task()
    reasons = [
        reason_of(story.decide(LaunchTask(FrameworkId("f9"), a_task()))),
        reason_of(story.decide(LaunchTask(FRAMEWORK, a_task()))),
        reason_of(
            story.decide(LaunchTask(FRAMEWORK, a_task(TaskId("t2"), agent_id=AgentId("a9"))))
        ),
    ]
    story.decide(MarkAgentUnreachable(AGENT))
    reasons.append(reason_of(story.decide(LaunchTask(FRAMEWORK, a_task(TaskId("t2"))))))
    assert reasons == [
        RefusalReason.FRAMEWORK_UNKNOWN,
        RefusalReason.TASK_EXISTS,
        RefusalReason.AGENT_GONE,
        RefusalReason.AGENT_GONE,
    ]


def test_reports_are_applied_once_and_in_order() -> None:
    story = a_story_with_a_task()
    running = UpdateTaskStatus(a_report(TaskState.RUNNING, 1, fence=4))
    ended = UpdateTaskStatus(a_report(TaskState.FINISHED, 2, fence=4))
    assert reason_of(story.decide(ended)) is RefusalReason.OUT_OF_ORDER
    assert isinstance(story.decide(running), Applied)
    assert reason_of(story.decide(running)) is RefusalReason.NOTHING_TO_DO
    assert isinstance(story.decide(ended), Applied)
    task = story.state.tasks[TaskKey(FRAMEWORK, TASK)]
    assert (task.state, len(task.reports)) == (TaskState.FINISHED, 2)
    assert story.state.used_on(AGENT).is_empty


def test_reports_of_one_command_are_applied_together() -> None:
    story = a_story_with_a_task()
    reports = tuple(
        a_report(state, number, fence=4)
        for number, state in enumerate([TaskState.STARTING, TaskState.RUNNING, TaskState.FINISHED])
    )[1:]
    outcome = story.decide(UpdateTaskStatus(reports[-1], reports[:-1]))
    assert isinstance(outcome, Applied)
    assert (outcome.reports, outcome.freed) == (reports, ONE_CORE)
    assert story.state.tasks[TaskKey(FRAMEWORK, TASK)].reports == reports
    again = story.decide(UpdateTaskStatus(reports[-1], reports[:-1]))
    assert reason_of(again) is RefusalReason.NOTHING_TO_DO


def test_known_reports_of_a_command_are_skipped() -> None:
    story = a_story_with_a_task()
    running = a_report(TaskState.RUNNING, 1, fence=4)
    ended = a_report(TaskState.FINISHED, 2, fence=4)
    story.decide(UpdateTaskStatus(running))
    outcome = story.decide(UpdateTaskStatus(ended, (running,)))
    assert isinstance(outcome, Applied)
    assert outcome.reports == (ended,)


def test_reports_after_a_gap_are_refused() -> None:
    story = a_story_with_a_task()
    running = a_report(TaskState.RUNNING, 1, fence=4)
    outcome = story.decide(UpdateTaskStatus(a_report(TaskState.FINISHED, 3, fence=4), (running,)))
    assert isinstance(outcome, Applied)
    assert outcome.task is not None
    assert (outcome.reports, outcome.task.sequence) == ((running,), 1)


def test_an_acknowledgement_can_cover_earlier_reports() -> None:
    story = a_story_with_a_task()
    running = a_report(TaskState.RUNNING, 1, fence=4)
    paused = a_report(TaskState.RUNNING, 2, fence=4)
    story.decide(UpdateTaskStatus(paused, (running,)))
    story.decide(AcknowledgeStatusUpdate(FRAMEWORK, TASK, paused.uuid))
    assert story.state.tasks[TaskKey(FRAMEWORK, TASK)].reports == (running,)
    story.decide(UpdateTaskStatus(a_report(TaskState.FINISHED, 3, fence=4)))
    last = a_report(TaskState.FINISHED, 3, fence=4).uuid
    story.decide(AcknowledgeStatusUpdate(FRAMEWORK, TASK, last, covers_earlier=True))
    assert story.state.tasks == {}


def test_an_invalid_state_change_is_skipped() -> None:
    story = a_story_with_a_task()
    story.decide(UpdateTaskStatus(a_report(TaskState.RUNNING, 1, fence=4)))
    backwards = story.decide(UpdateTaskStatus(a_report(TaskState.STAGING, 2, fence=4)))
    assert reason_of(backwards) is RefusalReason.NOTHING_TO_DO
    assert isinstance(
        story.decide(UpdateTaskStatus(a_report(TaskState.FAILED, 3, fence=4))), Applied
    )


def test_a_task_is_kept_until_its_framework_has_acknowledged_its_final_status() -> None:
    story = a_story_with_a_task()
    ended = a_report(TaskState.FINISHED, 1, fence=4)
    story.decide(UpdateTaskStatus(ended))
    assert (FRAMEWORK, TASK) in story.state.tasks
    assert isinstance(story.decide(AcknowledgeStatusUpdate(FRAMEWORK, TASK, ended.uuid)), Applied)
    assert story.state.tasks == {}
    again = story.decide(AcknowledgeStatusUpdate(FRAMEWORK, TASK, ended.uuid))
    assert reason_of(again) is RefusalReason.TASK_UNKNOWN


def test_a_task_id_can_be_reused_after_the_final_status_is_acknowledged() -> None:
    story = a_story_with_a_task()
    ended = a_report(TaskState.FINISHED, 1, fence=4)
    story.decide(UpdateTaskStatus(ended))
    assert reason_of(story.decide(LaunchTask(FRAMEWORK, a_task()))) is RefusalReason.TASK_EXISTS
    story.decide(AcknowledgeStatusUpdate(FRAMEWORK, TASK, ended.uuid))
    assert isinstance(story.decide(LaunchTask(FRAMEWORK, a_task())), Applied)


def test_tombstones_are_limited_and_the_oldest_are_dropped(monkeypatch: pytest.MonkeyPatch) -> None:
    assert COMPLETED_TASKS_MAX == 10_000, "masters of all releases must drop the same tasks"
    limit = 20
    monkeypatch.setattr("trimast.master.registry.state.COMPLETED_TASKS_MAX", limit)
    story = a_story_with_a_task()
    for number in range(limit + 5):
        task_id = TaskId(f"n{number}")
        story.decide(LaunchTask(FRAMEWORK, a_task(task_id)))
        ended = a_report(TaskState.FINISHED, 1, fence=story.index, task_id=task_id)
        story.decide(UpdateTaskStatus(ended))
        story.decide(AcknowledgeStatusUpdate(FRAMEWORK, task_id, ended.uuid))
    assert len(story.state.completed_tasks) == limit
    oldest = next(iter(story.state.completed_tasks.values()))
    assert oldest.info.task_id == "n5"


def test_a_removed_framework_leaves_kill_orders_and_no_reports() -> None:
    story = a_story_with_a_task()
    story.decide(UpdateTaskStatus(a_report(TaskState.RUNNING, 1, fence=4)))
    assert story.decide(RemoveFramework(FRAMEWORK, None)) == APPLIED
    assert story.decide(RetireTasks(FRAMEWORK, (TASK, TaskId("ended before")))) == APPLIED
    task = story.state.tasks[TaskKey(FRAMEWORK, TASK)]
    assert (task.kill, task.reports) == (KillRequest(None), ())
    assert story.state.used_on(AGENT) == ONE_CORE
    # After the end is reported, no framework is left to acknowledge it.
    story.decide(UpdateTaskStatus(a_report(TaskState.KILLED, 2, fence=4)))
    assert story.state.tasks == {}
    assert story.state.used_on(AGENT).is_empty


def test_tasks_of_registered_frameworks_are_not_retired() -> None:
    story = a_story_with_a_task()
    refusal = story.decide(RetireTasks(FRAMEWORK, (TASK,)))
    assert reason_of(refusal) is RefusalReason.INVALID
    assert story.state.tasks[TaskKey(FRAMEWORK, TASK)].kill is None


def test_a_removed_framework_cannot_come_back() -> None:
    story = a_story_with_a_task()
    story.decide(RemoveFramework(FRAMEWORK, None))
    back = story.decide(AdmitFramework(FRAMEWORK, FRAMEWORK_INFO))
    assert reason_of(back) is RefusalReason.FRAMEWORK_REMOVED


def test_a_disconnection_only_affects_its_own_subscription() -> None:
    story = a_story_with_a_task()
    story.decide(AdmitFramework(FRAMEWORK, FRAMEWORK_INFO))
    assert (
        reason_of(story.decide(MarkFrameworkDisconnected(FRAMEWORK, 1)))
        is RefusalReason.NOTHING_TO_DO
    )
    assert reason_of(story.decide(RemoveFramework(FRAMEWORK, 1))) is RefusalReason.NOTHING_TO_DO
    assert story.decide(MarkFrameworkDisconnected(FRAMEWORK, 2)) == APPLIED
    assert story.state.frameworks[FRAMEWORK].state is FrameworkState.DISCONNECTED


def test_tasks_of_an_unreachable_agent_are_shown_as_unreachable() -> None:
    story = a_story_with_a_task()
    story.decide(UpdateTaskStatus(a_report(TaskState.RUNNING, 1, fence=4)))
    story.decide(MarkAgentUnreachable(AGENT))
    task = story.state.tasks[TaskKey(FRAMEWORK, TASK)]
    assert story.state.state_of(task) is TaskState.UNREACHABLE
    twice = story.decide(MarkAgentUnreachable(AGENT))
    assert reason_of(twice) is RefusalReason.NOTHING_TO_DO
    story.decide(AdmitAgent(AGENT, AGENT_INFO))
    assert story.state.state_of(task) is TaskState.RUNNING


def test_an_agent_must_have_the_resources_of_its_tasks() -> None:
    story = a_story_with_a_task()
    nothing_left = replace(AGENT_INFO, resources=ONE_CORE - ONE_CORE)
    small = story.decide(AdmitAgent(AGENT, nothing_left))
    assert reason_of(small) is RefusalReason.NOT_ENOUGH_RESOURCES


def test_giving_up_a_task_affects_only_that_launch() -> None:
    story = a_story_with_a_task()
    gone = replace(a_report(TaskState.GONE, 1, fence=4), sequence=0, fence=0)
    assert reason_of(story.decide(MarkTaskGone(3, gone))) is RefusalReason.NOTHING_TO_DO
    assert isinstance(story.decide(MarkTaskGone(4, gone)), Applied)
    assert story.state.used_on(AGENT).is_empty
    assert reason_of(story.decide(MarkTaskGone(4, gone))) is RefusalReason.NOTHING_TO_DO


def test_the_same_commands_give_the_same_state() -> None:
    first, second = a_story_with_a_task(), a_story_with_a_task()
    for story in (first, second):
        for command in EVERY_COMMAND:
            story.decide(command)
    assert repr(first.state) == repr(second.state)

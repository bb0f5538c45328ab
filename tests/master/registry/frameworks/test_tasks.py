"""The end of a framework's task."""

from tests.harness.leader.led_cluster import AGENT, AGENT_INFO, FRAMEWORK, TASK, a_report, a_task
from tests.harness.registry.story import a_story_with_a_task
from tests.harness.registry.users import a_story_with_users
from trimast.master.registry.cluster.agents import AdmitAgent, MarkAgentUnreachable
from trimast.master.registry.frameworks.registration import RemoveFramework, RetireTasks
from trimast.master.registry.frameworks.tasks import (
    REPORTS_MAX,
    LaunchTask,
    RequestKill,
    UpdateTaskStatus,
)
from trimast.master.registry.records import KillRequest
from trimast.model.refusal import Refused
from trimast.model.task_lifecycle import TaskState


def test_a_task_that_fails_during_a_kill_stays_failed_until_it_is_retired() -> None:
    told = a_story_with_a_task()
    fence = told.index
    told.decide(UpdateTaskStatus(a_report(TaskState.KILLING, 1, fence=fence)))
    told.decide(UpdateTaskStatus(a_report(TaskState.FAILED, 2, fence=fence)))
    told.decide(MarkAgentUnreachable(AGENT))
    assert told.state.tasks_by_state() == {TaskState.FAILED: 1}
    assert isinstance(told.decide(RequestKill(FRAMEWORK, TASK, None)), Refused)
    told.decide(RemoveFramework(FRAMEWORK, None))
    told.decide(RetireTasks(FRAMEWORK, (TASK,)))
    assert not told.state.tasks


def test_a_task_of_a_removed_framework_keeps_its_owner_and_grace_period() -> None:
    story = a_story_with_users()
    story.decide(AdmitAgent(AGENT, AGENT_INFO))
    story.decide(LaunchTask(FRAMEWORK, a_task()))
    for command in (
        RequestKill(FRAMEWORK, TASK, 50),
        RemoveFramework(FRAMEWORK, None),
        RetireTasks(FRAMEWORK, (TASK,)),
    ):
        story.decide(command)
        [task] = story.state.tasks.values()
        assert story.state.owner_of(task) == "carl"
        assert task.kill == KillRequest(50)


def test_a_flapping_task_keeps_its_changes_of_state() -> None:
    told = a_story_with_a_task()
    fence = told.index
    states = [TaskState.STARTING, *[TaskState.RUNNING] * (REPORTS_MAX + 8), TaskState.FAILED]
    for sequence, state in enumerate(states, 1):
        told.decide(UpdateTaskStatus(a_report(state, sequence, fence=fence)))
    [task] = told.state.tasks.values()
    assert [report.sequence for report in task.reports] == [1, 2, *range(13, len(states) + 1)]

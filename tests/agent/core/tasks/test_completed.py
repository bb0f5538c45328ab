"""Finished tasks and executors are remembered, within limits."""

from msgspec.structs import replace

from tests.harness.agent.one_agent import (
    FRAMEWORK,
    KEY,
    agent_with_running_task,
    on_disk,
    report,
    said,
    uuid,
)
from tests.harness.agent.one_executor import EXECUTOR, FENCE, WHO, agent_with_executor, reports
from trimast.agent.core.dispatch import Agent
from trimast.agent.core.events import ProcessExited
from trimast.agent.core.state import KNOWN_FRAMEWORKS_MAX
from trimast.agent.core.tasks.completed import (
    EXECUTORS_MAX,
    FRAMEWORKS_MAX,
    Completed,
    CompletedExecutor,
)
from trimast.agent.core.tasks.task import Phase, Task, TaskMetadata
from trimast.model.agent_link import FrameworkChanged, ReportsTaken
from trimast.model.container import ContainerInfo, ImageInfo
from trimast.model.ids import FrameworkId, TaskId, TaskKey
from trimast.model.task_lifecycle import TaskState


def completed_of(agent: Agent) -> list[CompletedExecutor]:
    return list(agent.state.completed.frameworks.get(FRAMEWORK, ()))


def test_a_failed_task_is_remembered_with_its_last_report() -> None:
    agent = agent_with_running_task()
    agent.handle(ProcessExited(KEY, 7, 3, None), 0)
    on_disk(agent)
    assert completed_of(agent) == [], "it is still among the tasks"
    said(agent, ReportsTaken((uuid(1), uuid(2), uuid(3))))
    [completed] = completed_of(agent)
    assert (completed.key, completed.fence, completed.executor) == (KEY, 7, None)
    [task] = completed.tasks
    assert (task.phase, task.state) == (Phase.ENDED, TaskState.FAILED)
    assert task.info is not None
    assert task.info.command.value == "", "it may contain secrets"
    states = [TaskState.STARTING, TaskState.RUNNING, TaskState.FAILED]
    assert [update.state for update in task.stream.statuses] == states
    assert [update.exit_code for update in task.stream.unacknowledged] == [3]


def test_of_a_container_only_the_name_of_the_image_is_remembered() -> None:
    agent = agent_with_running_task()
    task, image = agent.state.tasks[KEY], ImageInfo("alpine", parameters=(("env", "KEY=a"),))
    assert task.info is not None
    task.info = replace(task.info, container=ContainerInfo(image=image))
    agent.state.completed.add_task(task, None, is_executor_live=False)
    [info] = [each.info for each in completed_of(agent)[0].tasks if each.info is not None]
    assert info.container == ContainerInfo(image=ImageInfo("alpine"))


def test_the_grace_period_of_a_task_is_remembered() -> None:
    agent = agent_with_running_task()
    task = agent.state.tasks[KEY]
    assert task.info is not None
    task.info = replace(task.info, kill_grace_ms=7)
    agent.state.completed.add_task(task, None, is_executor_live=False)
    assert [each.info and each.info.kill_grace_ms for each in completed_of(agent)[0].tasks] == [7]


def test_an_executor_is_remembered_with_its_tasks() -> None:
    agent = agent_with_executor()
    executor = agent.state.executors[EXECUTOR]
    reports(agent, 1, TaskState.FINISHED)
    on_disk(agent)
    said(agent, ReportsTaken((uuid(1),)))
    assert [task.key for task in agent.state.completed.tasks_of(executor)] == [KEY]
    agent.handle(ProcessExited(EXECUTOR.process_key, FENCE, 0, None), 0)
    [completed] = completed_of(agent)
    assert (completed.executor, [task.key for task in completed.tasks]) == (executor, [KEY])


def test_a_task_whose_report_is_acknowledged_after_its_executor_has_exited_is_added_to_it() -> None:
    agent = agent_with_executor()
    agent.handle(ProcessExited(EXECUTOR.process_key, FENCE, 1, None), 0)
    on_disk(agent)
    [made] = agent.state.by_uuid
    said(agent, ReportsTaken((made,)))
    [completed] = completed_of(agent)
    assert [task.state for task in completed.tasks] == [TaskState.FAILED]


def finished_task(framework: int, number: int) -> Task:
    key = TaskKey(FrameworkId(f"f{framework}"), TaskId(f"t{number}"))
    return Task(key, 7, Phase.ENDED, TaskState.FINISHED, TaskMetadata())


def test_the_oldest_executors_and_frameworks_are_forgotten() -> None:
    completed = Completed()
    for number in range(EXECUTORS_MAX + 1):
        last = report(3, TaskState.FINISHED)
        completed.add_task(finished_task(0, number), last, is_executor_live=False)
    kept = [each.key.task_id for each in completed.frameworks[FrameworkId("f0")]]
    assert kept == [f"t{number}" for number in range(1, EXECUTORS_MAX + 1)]
    for framework in range(1, FRAMEWORKS_MAX + 1):
        completed.add_task(finished_task(framework, 0), None, is_executor_live=False)
    assert [*completed.frameworks] == [f"f{number}" for number in range(1, FRAMEWORKS_MAX + 1)]


def test_the_least_recently_used_framework_is_forgotten_first() -> None:
    agent = agent_with_executor()
    assert agent.state.frameworks == {KEY.framework_id: WHO}
    for number in range(KNOWN_FRAMEWORKS_MAX - 1):
        agent.state.record_framework(FrameworkId(f"other-{number}"), WHO)
    said(agent, FrameworkChanged(KEY.framework_id, WHO))
    agent.state.record_framework(FrameworkId("newest"), WHO)
    assert len(agent.state.frameworks) == KNOWN_FRAMEWORKS_MAX
    assert KEY.framework_id in agent.state.frameworks

"""Every task is shown with an executor."""

from msgspec.structs import replace

from tests.harness.agent.one_agent import KEY, agent_with_running_task, said
from tests.harness.agent.one_executor import EXECUTOR, agent_with_executor
from trimast.agent.mesos.inventory import framework_ids, framework_of, list_executor_entries
from trimast.model.agent_link import FrameworkChanged
from trimast.model.command import CommandInfo
from trimast.model.framework import FrameworkInfo


def test_a_task_without_an_executor_has_one_that_is_named_after_it() -> None:
    state = agent_with_running_task().state
    task = state.tasks[KEY]
    assert task.info is not None
    task.info = replace(task.info, command=CommandInfo("TOKEN=hunter2 serve"))
    [holding] = list_executor_entries(state)
    assert holding.name == "Command Executor (Task: t)"
    assert (holding.key, holding.fence, holding.pid, holding.is_live) == (KEY, 7, 42, True)


def test_after_a_restart_the_name_is_the_same() -> None:
    state = agent_with_running_task().state
    state.tasks[KEY].info = None
    [holding] = list_executor_entries(state)
    assert holding.name == "Command Executor (Task: t)"
    assert str(holding.resources) == "cpus:0.1"


def test_an_executor_has_its_tasks_and_their_resources() -> None:
    state = agent_with_executor().state
    [holding] = list_executor_entries(state)
    executor = state.executors[EXECUTOR]
    assert (holding.executor, holding.key) == (executor, EXECUTOR.process_key)
    assert [task.key for task in holding.tasks] == [KEY]
    assert holding.resources.covers(executor.metadata.info.resources)
    assert framework_ids(state) == [KEY.framework_id]


def test_a_framework_is_shown_as_it_has_updated_itself() -> None:
    agent, renamed = agent_with_executor(), FrameworkInfo("renamed")
    assert said(agent, FrameworkChanged(KEY.framework_id, renamed)) == []
    assert (
        framework_of(agent.state, KEY.framework_id, list_executor_entries(agent.state)) == renamed
    )

"""The tasks and executors that a nested container may belong to."""

from pathlib import Path

import pytest
from msgspec.structs import replace

from agent.container_names import container_id
from agent.dispatch import Agent
from agent.edge.mesos.parents import Parents
from agent.edge.sandbox.sandboxes import Sandboxes
from agent.held.task import Phase
from agent.isolation.users import TaskUsers
from tests.agent.executors.one_executor import EXECUTOR, agent_with_executor
from tests.agent.one_agent import KEY, agent_with_running_task
from trimast.edge.access.access_log import AccessLog
from trimast.edge.mesos.calls import Refusal
from trimast.model.command import CommandInfo

TASK = container_id(KEY, 7)


def parents(agent: Agent, *, in_container: bool = False) -> Parents:
    boxes = Sandboxes(Path("/w/slaves"), kept_max=9, age_max_ms=10**9)
    return Parents(agent.state, boxes, lambda key, fence: in_container)


def why_not(found: Parents, name: str) -> tuple[int, str]:
    with pytest.raises(Refusal) as refusal:
        found.find(name)
    return refusal.value.status, str(refusal.value)


def test_a_running_task_is_found_by_its_container() -> None:
    parent = parents(agent_with_running_task()).find(TASK)
    assert (parent.key, parent.fence) == (KEY, 7)
    assert str(parent.sandbox).endswith("/frameworks/f/executors/t/runs/7")


def test_an_executor_is_found_and_its_tasks_are_not() -> None:
    agent = agent_with_executor()
    executor = agent.state.executors[EXECUTOR]
    executor.phase = Phase.RUNNING
    parent = parents(agent).find(container_id(EXECUTOR.process_key, executor.fence))
    assert parent.key == EXECUTOR.process_key
    assert why_not(parents(agent), TASK)[0] == 404


def test_only_running_tasks_outside_podman_have_nested_containers() -> None:
    agent = agent_with_running_task()
    assert why_not(parents(agent, in_container=True), TASK)[0] == 409
    agent.state.tasks[KEY].is_paused = True
    assert "paused" in why_not(parents(agent), TASK)[1]
    agent.state.tasks[KEY].phase = Phase.ENDED
    assert why_not(parents(agent), TASK) == (404, f"Container '{TASK}' cannot be found")


def test_a_command_inherits_the_settings_of_its_task(tmp_path: Path) -> None:
    log = AccessLog(tmp_path)
    log.begin_call("10.0.0.7")
    found = parents(agent_with_running_task())
    parent = found.find(TASK)
    order = found.order(parent, CommandInfo("true"))
    assert (order.launch, order.environment, order.user) == (parent.launch, None, None)
    assert (order.program, order.arguments) == ("/bin/sh", ["sh", "-c", "true"])
    order = found.order(parent, CommandInfo("true", environment=(("A", "b"),)))
    assert order.environment is not None
    assert (order.environment["A"], order.environment["MESOS_TASK_ID"]) == ("b", "t")
    assert {"CUDA_VISIBLE_DEVICES", "TRIMAST_GPUS"} <= {*order.inherited}, "it keeps to its GPUs"
    agent = agent_with_running_task()
    agent.state.rules = replace(agent.state.rules, task_users=TaskUsers(("web",)))
    with pytest.raises(Refusal, match="may not run as user 'root'"):
        parents(agent).order(parent, CommandInfo("true", user="root"))
    assert len(list(log.file.lines())) == 1, "the refusal is noted"
    unknown = replace(CommandInfo("true"), user="nobody-at-all")
    with pytest.raises(Refusal, match="does not exist on this machine"):
        found.order(parent, unknown)

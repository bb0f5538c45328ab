import os
from pathlib import Path
from typing import Any

import pytest
from msgspec.structs import replace

from tests.harness.agent.one_agent import AGENT, KEY, task_info
from trimast.agent.core.effects import StartProcess
from trimast.agent.runtime.command_line import (
    CannotStart,
    environment,
    program_and_arguments,
    user_of,
)
from trimast.model.command import CommandInfo
from trimast.model.ids import ExecutorId


def order(user: str = "", **command: Any) -> StartProcess:
    task = replace(task_info(), command=CommandInfo(**{"value": "true", **command}))
    return StartProcess(AGENT, KEY, 7, task, user)


def test_a_shell_line_goes_to_the_shell() -> None:
    command = CommandInfo("echo $X", arguments=("ignored",))
    assert program_and_arguments(command) == ("/bin/sh", ["sh", "-c", "echo $X"])


def test_a_program_sees_the_first_argument_as_its_name() -> None:
    command = CommandInfo("/bin/busybox", shell=False, arguments=("echo", "$X"))
    assert program_and_arguments(command) == ("/bin/busybox", ["echo", "$X"])


def test_a_program_without_arguments_sees_its_own_name() -> None:
    assert program_and_arguments(CommandInfo("ls", shell=False)) == ("ls", ["ls"])


def test_the_environment_has_the_tasks_ids_and_nothing_of_the_agents(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("SECRET_OF_THE_AGENT", "x")
    found = environment(order(), Path("/box"), None)
    assert found["MESOS_TASK_ID"] == found["TRIMAST_TASK_ID"] == "t"
    assert found["MESOS_SANDBOX"] == found["HOME"] == "/box"
    assert (found["MESOS_FRAMEWORK_ID"], found["MESOS_AGENT_ID"]) == ("f", "agent-1")
    assert "SECRET_OF_THE_AGENT" not in found


def test_variables_of_the_task_take_precedence() -> None:
    named = order(environment=(("PATH", "/x"), ("A", "1")))
    found = environment(named, Path("/box"), None)
    assert (found["PATH"], found["A"]) == ("/x", "1")


def test_without_a_user_a_task_runs_as_the_agents_own() -> None:
    assert user_of(order()) is None


def test_an_unknown_user_is_refused() -> None:
    with pytest.raises(CannotStart, match="user 'nobody-knows' does not exist on this machine"):
        user_of(order(user="nobody-knows"))


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can start a process as another user")
def test_the_commands_user_takes_precedence_over_the_frameworks() -> None:
    found = user_of(order(user="daemon"))
    assert found is not None
    assert found.name == "daemon"
    task = replace(task_info(), command=CommandInfo("true", user="nobody"))
    found = user_of(StartProcess(AGENT, KEY, 7, task, "daemon"))
    assert found is not None
    assert found.name == "nobody"


def test_only_root_can_run_as_others(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(os, "geteuid", lambda: 12345)
    with pytest.raises(CannotStart, match="only an agent that runs as root"):
        user_of(order(user="daemon"))


def test_a_task_of_a_group_has_the_groups_executor_id_in_its_environment() -> None:
    one = replace(order(), group=ExecutorId("together"))
    assert environment(one, Path("/box"), None)["MESOS_EXECUTOR_ID"] == "together"
    assert environment(order(), Path("/box"), None)["MESOS_EXECUTOR_ID"] == "t"

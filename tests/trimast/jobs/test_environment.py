"""On a local cluster, tasks run as if their command were typed here."""

from pathlib import Path

import pytest

from trimast.jobs.environment import inherit_environment


@pytest.fixture(autouse=True)
def _a_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "my work").mkdir()
    monkeypatch.chdir(tmp_path / "my work")
    monkeypatch.setenv("PATH", "/my/bin")
    monkeypatch.setenv("MINE", "yes")


def test_the_command_runs_in_the_current_directory(tmp_path: Path) -> None:
    directory = f"{tmp_path}/my work"
    assert inherit_environment({"command": ["./run", "1"]})["command"] == [
        "env",
        "-C",
        directory,
        "./run",
        "1",
    ]
    assert (
        inherit_environment({"command": "./run"})["command"] == f"cd '{directory}' || exit\n./run"
    )


def test_tasks_get_the_environment_but_nothing_of_the_terminal(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("TRIMAST_MASTERS", "a:1")
    monkeypatch.setenv("SHLVL", "3")
    monkeypatch.setenv("NAME", "caf\udce9")
    variables = inherit_environment({"command": "run", "env": {"MINE": "no"}})["env"]
    assert (variables["PATH"], variables["MINE"]) == ("/my/bin", "no")
    assert not {"TRIMAST_MASTERS", "SHLVL", "NAME"} & set(variables)


def test_a_service_does_not_change_with_the_environment() -> None:
    assert inherit_environment({"command": "run", "service": True})["env"] == {"PATH": "/my/bin"}

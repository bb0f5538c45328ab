"""On a local cluster, tasks run as if their command were typed here."""

from pathlib import Path
from typing import Any

import pytest

from trimast.jobs.request import parse_job
from trimast.model.jobs.info import run_info
from trimast.model.jobs.parser import job_from_fields


@pytest.fixture(autouse=True)
def _a_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "my work").mkdir()
    monkeypatch.chdir(tmp_path / "my work")
    monkeypatch.setenv("PATH", "/my/bin")
    monkeypatch.setenv("MINE", "yes")


def inherit_environment(fields: dict[str, Any]) -> dict[str, Any]:
    return parse_job(fields, is_local=True).to_body()


def test_the_command_runs_in_the_current_directory(tmp_path: Path) -> None:
    job = inherit_environment({"command": ["./run", "1"]})
    assert (job["command"], job["cwd"]) == (["./run", "1"], f"{tmp_path}/my work")


@pytest.mark.parametrize("is_local", [True, False])
def test_a_relative_directory_starts_here_unless_the_job_brings_files(
    tmp_path: Path, is_local: bool
) -> None:
    job = {"command": "run", "cwd": "data"}
    assert parse_job(job, is_local=is_local).to_body()["cwd"] == f"{tmp_path}/my work/data"
    assert parse_job({**job, "files": ["data"]}, is_local=is_local).to_body()["cwd"] == "data"


@pytest.mark.parametrize("count", [1, 2])
def test_braces_in_inherited_variables_are_not_placeholders(
    monkeypatch: pytest.MonkeyPatch, count: int
) -> None:
    monkeypatch.setenv("MINE", "{} {{}}")
    job = job_from_fields(inherit_environment({"command": "run", "count": count}))
    command = run_info(job, 0, 0, job.run.template).command
    assert dict(command.environment)["MINE"] == "{} {{}}"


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


def test_the_number_of_threads_is_not_inherited(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("OMP_NUM_THREADS", "64")
    assert "OMP_NUM_THREADS" not in inherit_environment({"command": "run"})["env"]


@pytest.mark.parametrize("use", ["MINE", "MINE:file=f", "A:env=MINE", {"name": "A", "env": "MINE"}])
def test_the_variable_of_a_secret_is_not_inherited(use: object) -> None:
    assert "MINE" not in inherit_environment({"command": "x", "secrets": [use]})["env"]

"""A job gets the project and the requirements that docs/reference/environments.md promises."""

import os
from pathlib import Path
from typing import Any

import pytest

from tests.harness.clients.python_projects import a_script, write_files
from tests.harness.clients.submission import prepare_submission
from trimast.jobs.description import BadDescription
from trimast.jobs.environments.programs import MainProgram
from trimast.jobs.environments.sources import Sources, choose_for_command, choose_for_engine
from trimast.jobs.request import parse_job


def summarize(sources: Sources) -> str:
    paths = [sources.project or "none", *(sources.requirements or ["none"])]
    return " ".join(os.path.relpath(path) for path in paths)


def choose(line: str, *, is_local: bool = False) -> str:
    return summarize(choose_for_command(prepare_submission(*line.split(), is_local=is_local).job))


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("inline.py", ". inline.py"),
        ("-- python -u inline.py", ". inline.py"),
        ("tools/train.py", ". pyproject.toml"),
        ("-- python3 -m lab.train", ". pyproject.toml"),
        ("uv run inline.py", ". inline.py"),
        ("lab-tool", ". pyproject.toml"),
        ("--project . hostname", ". pyproject.toml"),
        ("--project . inline.py", ". inline.py"),
        ("--project . --image alpine hostname", ". none"),
        ("--project none tools/train.py", "none pyproject.toml"),
        ("--requirements beta tools/train.py", ". beta"),
        ("--project none --requirements none tools/train.py", "none none"),
        ("hostname", ". pyproject.toml"),
        ("-- python3 -c pass", ". pyproject.toml"),
        ("-- python3 -m http.server", ". pyproject.toml"),
        ("--cwd . tools/train.py", "none none"),
        ("--env PATH=/shared/bin tools/train.py", ". pyproject.toml"),
        ("--env PYTHONPATH=/shared inline.py", ". inline.py"),
        ("--env PATH=/shared/bin --requirements beta tools/train.py", ". beta"),
        ("--file tools -- python3 tools/train.py", ". pyproject.toml"),
        ("--file . -- python3 -m lab.train", ". pyproject.toml"),
        ("--image alpine inline.py", "none none"),
        ("/shared/bin/python tools/train.py", ". pyproject.toml"),
        ("python3 {}/tools/train.py", ". pyproject.toml"),
    ],
)
def test_the_defaults_of_a_command(project: Path, line: str, expected: str) -> None:
    assert choose(line.format(project)) == expected


@pytest.mark.parametrize(
    ("head", "expected"),
    [
        ("#!/usr/bin/env -S uv run --script", ". tool"),
        ("#!/usr/bin/python3", ". tool"),
        ("#!/usr/bin/env -S conda run -n lab python", ". tool"),
        ("#!/usr/bin/env /shared/venv/bin/python", ". tool"),
        ("#!/usr/bin/python2", ". tool"),
        ("#!/shared/venv/bin/python", ". tool"),
        ("#!/usr/bin/python3\n#SBATCH --time=5", ". pyproject.toml"),
    ],
)
def test_the_first_lines_of_a_script_count(project: Path, head: str, expected: str) -> None:
    write_files(project, {"tool": f"{head}\n{a_script('beta')}"})
    assert choose("./tool") == expected


@pytest.mark.long
def test_a_local_cluster_builds_only_what_is_missing(project: Path) -> None:
    write_files(project, {"plain.py": a_script()})
    assert choose("tools/train.py", is_local=True) == "none none"
    assert choose_for_command(parse_job({"command": ["plain.py"]}, is_local=True)) == Sources()
    assert choose_for_command(parse_job({"command": ["inline.py"]}, is_local=True)).requirements


def test_a_requirements_file_counts_unless_the_project_declares_its_packages(
    project: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir("tools")
    Path("requirements.txt").write_text("beta==1.0")
    assert choose("hostname") == ".. ../pyproject.toml"
    (project / "pyproject.toml").unlink()
    assert choose("hostname") == ". requirements.txt"
    (project / ".git").mkdir()
    assert choose("hostname") == ".. requirements.txt"


def test_this_checkout_has_opted_out(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(Path(__file__).parent)
    assert choose("hostname") == "none none"


@pytest.mark.parametrize("entry", ["..", "../src"])
def test_an_engine_outside_a_project_gets_what_it_imports(
    project: Path, monkeypatch: pytest.MonkeyPatch, entry: str
) -> None:
    (project / "pyproject.toml").unlink()
    monkeypatch.chdir("tools")
    monkeypatch.syspath_prepend(entry)
    main = MainProgram(project / "tools", None)
    sources = choose_for_engine(parse_job({}), main, has_python=False, sends_project=True)
    assert sources.project == project


def test_a_batch_script_outside_a_project_is_told_what_it_lacks(project: Path) -> None:
    (project / "pyproject.toml").unlink()
    Path("job.sbatch").write_text("#!/bin/sh\npython3 tools/train.py\necho done\n")
    warnings = prepare_submission("job.sbatch", is_local=False).warnings
    assert "tools/train.py: not sent" in str(warnings)


def test_a_shell_script_is_found_in_its_project(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir("tools")
    Path("job.sh").write_text("true")
    job = prepare_submission("--project", "..", "--outputs", "a", "job.sh")
    assert job.job.to_fields()["command"] == ["bash", "job.sh"]


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"requirements": "beta", "image": "alpine"}, "install the packages in the image"),
        ({"requirements": ["beta", "none"]}, "`none` cannot be combined"),
        ({"python_version": "new"}, "not a valid version"),
        ({"project": "missing"}, "must be a directory"),
    ],
)
def test_invalid_fields_are_refused(fields: dict[str, Any], message: str) -> None:
    with pytest.raises(BadDescription, match=message):
        choose_for_command(parse_job({"command": "true", **fields}, is_local=False))


def test_the_defaults_of_an_engine(project: Path) -> None:
    def choose_for(main: MainProgram | None, is_local: bool = False, **changes: bool) -> str:
        usual = {"has_python": False, "sends_project": True}
        job = parse_job({}, is_local=is_local)
        return summarize(choose_for_engine(job, main, **usual | changes))

    notebook = MainProgram(project / "tools", None)
    assert choose_for(notebook) == ". current"
    (project / "uv.lock").touch()
    assert choose_for(notebook) == ". uv.lock"
    assert choose_for(MainProgram(project, project / "inline.py")) == ". inline.py"
    assert choose_for(None) == ". uv.lock"
    assert choose_for(notebook, has_python=True) == ". none"
    assert choose_for(notebook, sends_project=False) == "none uv.lock"
    assert choose_for(notebook, is_local=True) == "none none"

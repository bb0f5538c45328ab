"""Options and scripts work as users of Slurm and Docker expect, or the error names ours."""

from pathlib import Path
from typing import Any

import click
import pytest

from tests.harness.clients.submission import prepare_submission
from trimast.cli.job.scripts import with_script
from trimast.cli.job.spellings import NoEquivalent, list_options, translate
from trimast.cli.job.submit import run, submit
from trimast.jobs.request import parse_job


@pytest.mark.parametrize(
    ("given", "translated"),
    [
        ("-m 16gb -J x ls -t", "--memory=16gb --name=x ls -t"),
        ("--job=x -- --mem", "--name=x -- --mem"),
        ("--rm -it -e A=1 bash", "--tty --env=A=1 bash"),
        ("-t bash", "--tty bash"),
        ("-n cat", "-n cat"),
        ("--name -c x", "--name=-c x"),
        ("--wrap ls --unknown", "--unknown -- sh -c ls"),
    ],
)
def test_other_spellings_are_translated(given: str, translated: str) -> None:
    arguments, _ = translate(given.split(), list_options(run))
    assert arguments == translated.split()


@pytest.mark.parametrize(
    ("given", "fields"),
    [
        ("--mem 16gb -c0.5", {"memory": 16384, "cpus": 0.5}),
        ("-t 30 --gres=gpu:2 -p short", {"time_limit": "30m", "gpus": 2}),
        ("--time=1-12:00:00", {"time_limit": "1-12:00:00"}),
        ("-d afterok:a:b,afterany:c --after d", {"after": ["a", "b", "c:any", "d"]}),
    ],
)
def test_options_of_slurm_become_fields(given: str, fields: dict[str, Any]) -> None:
    job = prepare_submission(*given.split(), "--name=x", "true")
    assert job.job.to_fields() == {"name": "x", "command": ["true"], **fields}


@pytest.mark.parametrize(
    ("given", "remedy"),
    [
        ("-p 80:80", "--publish"),
        ("--signal USR1", "--kill-signal"),
    ],
)
def test_an_option_without_an_equivalent_names_ours(given: str, remedy: str) -> None:
    with pytest.raises(click.ClickException, match=remedy):
        prepare_submission(*given.split(), "true")


@pytest.fixture
def script(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> str:
    monkeypatch.chdir(tmp_path)
    (tmp_path / "job.sh").write_text("#!/bin/bash -e\necho hello\n")
    return "job.sh"


def test_a_script_is_uploaded_unless_the_cluster_is_local(script: str) -> None:
    job: dict[str, Any] = {"command": [script, "a"], "array": "1-2"}
    local = with_script(parse_job(job, is_local=True)).to_fields()
    assert local == {"command": ["/bin/bash", "-e", script, "a"], "array": "1-2"}
    assert with_script(parse_job(job, is_local=False)).to_fields() == {**local, "files": [script]}


def test_a_python_file_needs_no_shebang(tmp_path: Path) -> None:
    (path := tmp_path / "sim.py").write_text("print(1)")
    assert with_script(parse_job({"command": [str(path)]}, is_local=True)).to_fields()[
        "command"
    ] == ["python3", str(path)]


def test_other_programs_are_left_alone() -> None:
    job = {"command": ["/bin/true"]}
    assert with_script(parse_job(job, is_local=False)).to_fields() == job


@pytest.mark.parametrize("field", ["outputs", "input_from"])
def test_a_local_job_in_its_sandbox_finds_its_script(script: str, field: str) -> None:
    job = with_script(parse_job({"command": [script], field: ["x"]}, is_local=True)).to_fields()
    assert job["command"][-1] == str(Path(script).absolute())


@pytest.mark.parametrize("option", ["--seed", "--verbose", "--out"])
def test_an_unknown_option_after_the_command_is_taken_for_one_of_the_command(option: str) -> None:
    assert prepare_submission("train", option, "3").job.to_fields()["command"] == [
        "train",
        option,
        "3",
    ]


@pytest.mark.parametrize("option", ["--time 100", "--count=3", "--wait", "--mem 1G"])
def test_an_option_of_ours_after_the_command_is_refused_with_both_spellings(option: str) -> None:
    with pytest.raises(NoEquivalent) as caught:
        translate(f"train.py {option} a".split(), list_options(submit), is_interspersed=True)
    assert f"submit {option} -- train.py a" in str(caught.value)
    assert f"submit -- train.py {option} a" in str(caught.value)

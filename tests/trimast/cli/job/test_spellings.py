"""Options and scripts work as users of Slurm and Docker expect, or the error names ours."""

from pathlib import Path
from typing import Any

import pytest

from trimast.cli.job.scripts import describe_directives, mentions_item, with_script
from trimast.cli.job.spellings import NoEquivalent, list_options, translate
from trimast.cli.job.submit import run, submit


@pytest.mark.parametrize(
    ("given", "translated"),
    [
        ("--mem 16gb -c4 -J x ls -t", "--memory=16gb --cpus=4 --name=x ls -t"),
        ("-t 30 --gres=gpu:2 x", "--time-limit=30m --gpus=2 x"),
        ("--time=1-12:00:00 -- --mem", "--time-limit=1-12:00:00 -- --mem"),
        ("--rm -it -e A=1 bash", "--tty --env=A=1 bash"),
        ("-t bash", "--tty bash"),
        ("-n cat", "-n cat"),
        ("--name -c x", "--name=-c x"),
        ("--dependency afterok:a:b,afterany:c x", "--after=a --after=b --after=c:any x"),
        ("--wrap ls --unknown", "--unknown -- sh -c ls"),
    ],
)
def test_other_spellings_are_translated(given: str, translated: str) -> None:
    assert list(translate(given.split(), list_options(run))) == translated.split()


@pytest.mark.parametrize(
    ("given", "remedy"),
    [("-n 4", "--count"), ("--nodes=2", "--max-per-agent"), ("--gres gpu:a100:1", "--gpus N")],
)
def test_an_option_without_an_equivalent_names_ours(given: str, remedy: str) -> None:
    with pytest.raises(NoEquivalent, match=remedy):
        list(translate(given.split(), list_options(run)))


@pytest.fixture
def script(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> str:
    monkeypatch.chdir(tmp_path)
    lines = ("--mem=4G -t 30  # short", "-e err.txt", "--mail-type END", "-A physics")
    directives = "".join(f"#SBATCH {line}\n" for line in lines)
    (tmp_path / "job.sh").write_text(f"#!/bin/bash -e\n{directives}echo $SLURM_ARRAY_TASK_ID\n")
    return "job.sh"


@pytest.mark.parametrize("shell", [[], ["bash"]])
def test_sbatch_lines_get_a_warning_with_our_options(script: str, shell: list[str]) -> None:
    assert describe_directives([*shell, script], list_options(submit)) == (
        "warning: the #SBATCH lines of job.sh are ignored\n"
        "  pass these options instead: --memory=4G --time-limit=30m --error=err.txt\n"
        "  --mail-type END has no equivalent\n"
        "  -A is not an option here: use --role ROLE"
    )


def test_a_script_is_uploaded_unless_the_cluster_is_local(script: str) -> None:
    job: dict[str, Any] = {"command": [script, "a"], "array": "1-2"}
    local = with_script(job, is_local=True)
    command, variables = ["/bin/bash", "-e", script, "a"], {"SLURM_ARRAY_TASK_ID": "{}"}
    assert local == {"command": command, "array": "1-2", "env": variables}
    assert with_script(job, is_local=False) == {**local, "files": [script]}


def test_a_python_file_needs_no_shebang(tmp_path: Path) -> None:
    (path := tmp_path / "sim.py").write_text("print(1)")
    assert with_script({"command": [str(path)]}, is_local=True)["command"] == ["python3", str(path)]


def test_other_programs_are_left_alone() -> None:
    job = {"command": ["/bin/true"]}
    assert with_script(job, is_local=False) == job
    assert describe_directives(job["command"], {}) is None


@pytest.mark.parametrize("field", ["outputs", "input_from"])
def test_a_local_job_in_its_sandbox_finds_its_script(script: str, field: str) -> None:
    job = with_script({"command": [script], field: ["x"]}, is_local=True)
    assert job["command"][-1] == str(Path(script).absolute())


def test_an_unknown_option_after_the_command_is_taken_for_one_of_the_command() -> None:
    with pytest.raises(NoEquivalent, match="put -- before the command"):
        list(translate(["job.sh", "--seed", "3"], list_options(submit), is_interspersed=True))


def test_a_job_that_ignores_its_items_is_recognized(script: str) -> None:
    assert not mentions_item({"command": [script], "env": {}, "items": ["{}"]})
    assert mentions_item({"command": [script, "{}"]})
    assert mentions_item({"command": [script], "env": {"INPUT": "{}"}})
    Path(script).write_text("echo $TRIMAST_ITEM")
    assert mentions_item({"command": ["sh", script]})

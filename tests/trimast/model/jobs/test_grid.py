"""A process gets exactly the values that were submitted, or the job is refused."""

import random
import subprocess
from typing import Any

import pytest

from trimast.jobs.request import parse_job
from trimast.model.command import CommandInfo
from trimast.model.ids import AgentId
from trimast.model.jobs.additions import find_required_version
from trimast.model.jobs.changes import with_script
from trimast.model.jobs.choices import SLURM_IDS, SLURM_SCRIPT
from trimast.model.jobs.info import JobInfo, items_of, output_path, outputs_of, run_info, task_of
from trimast.model.jobs.parser import job_from_fields

SPECIAL = ["plain", "", "a  b", "it's", '"', "$(echo x)", "`echo x`;*", "\\", "a\nb", "{w}{}", "é"]


def a_job(command: Any = "true", **fields: Any) -> JobInfo:
    return job_from_fields({"name": "job", "command": command, **fields})


def command_of(job: JobInfo, number: int = 0) -> CommandInfo:
    return run_info(job, number, 0, task_of(job, number, 0, AgentId(""))).command


def execute(command: CommandInfo) -> str:
    arguments = ("sh", "-c", command.value) if command.shell else command.arguments
    return subprocess.check_output(arguments, env=dict(command.environment)).decode()


@pytest.mark.parametrize(
    ("given", "strings", "first"),
    [
        ("1-3,7", ["1", "2", "3", "7"], 1),
        ("-2-2:2", ["-2", "0", "2"], -2),
        ("1e-3, -1,0.1", ["1e-3", "-1", "0.1"], 0.001),
        ("007,08-10", ["007", "08", "09", "10"], "007"),
        ("3.9,3.10", ["3.9", "3.10"], "3.9"),
        ("2026-01-05,2026-12,b-1", ["2026-01-05", "2026-12", "b-1"], "2026-01-05"),
        ('"1-3","a,""b",""', ["1-3", 'a,"b', ""], "1-3"),
        (["1-3", "a,b", ""], ["1-3", "a,b", ""], "1-3"),
        ([True, False], ["true", "false"], True),
        (5, ["5"], 5),
        ("1", ["1"], 1),
        (["1", "1.0"], ["1", "1.0"], 1),
        (["1", "a"], ["1", "a"], "1"),
    ],
)
def test_values_keep_their_spelling(given: Any, strings: list[str], first: object) -> None:
    job = a_job(["run", "{v}"], grid={"v": given})
    commands = [command_of(job, number) for number in range(job.count)]
    assert [command.arguments[1] for command in commands] == strings
    assert [dict(command.environment)["v"] for command in commands] == strings
    assert items_of(job).values_of(0) == {"v": first}


def test_rows_are_combined_with_the_grid() -> None:
    rows = [{"a": 1, "item": "x"}, {"item": "*", "a": 2}]
    job = a_job(items=rows, grid={"s": "1-2"}, cwd="/{a}", output="{s}", outputs=["{item}.{}"])
    assert (job.count, items_of(job).describe(2)) == (4, "a=2 item='*' s=1")
    assert (output_path(job, 2, "{s}"), outputs_of(job, 2)) == ("/2/1", ("[*].2",))
    assert find_required_version(job) == 3


@pytest.mark.parametrize(("cpus", "milli"), [(None, 1000), (0.1, 100)])
def test_an_instance_gets_one_core_by_default(cpus: float | None, milli: int) -> None:
    for job in (a_job(grid={"v": 1}, cpus=cpus), a_job(items=[{"v": 1}], cpus=cpus)):
        assert job.run.template.resources.amounts.scalar_milli("cpus") == milli


@pytest.mark.parametrize("shell", [[], ["sh", "-c"], ["env", "bash", "-eo", "pipefail", "-c"]])
def test_no_shell_interprets_a_value(shell: list[str]) -> None:
    code = """# It's a comment.
        printf '<%s>' {v} "{v}" '{v}' "${v}" "$(printf %s {v})" "'{v}" \\"{v}
        v=other; printf '<%s>' {v} {{v}}; echo | awk '{print "end"}'"""
    job = a_job([*shell, code] if shell else code, grid={"v": SPECIAL, "w": 1})
    for number, value in enumerate(SPECIAL):
        expected = f"<{value}>" * 5 + f"<'{value}><\"{value}><{value}><{{v}}>end\n"
        assert execute(command_of(job, number)) == expected


@pytest.mark.parametrize(
    "code",
    ["eval echo {v}", "sh -c 'echo {v}'", "cat <<E\n{v}\nE", "echo $(({v}))", "echo `\\$ {v}`"],
)
def test_only_plain_values_may_be_where_quotes_do_not_protect_them(code: str) -> None:
    assert command_of(a_job(code, grid={"v": 7})).value == code.replace("{v}", "7")
    with pytest.raises(ValueError, match="use the variable"):
        a_job(code, grid={"v": SPECIAL})


def test_other_braces_are_left_alone() -> None:
    arguments = ("python", "-c", "rates = 1; print(f'{rates} {rate:.2f} {{x}} ${rate}')", "{print}")
    assert command_of(a_job(list(arguments), grid={"rate": 1})).arguments == arguments


def test_an_escaped_string_arrives_unchanged() -> None:
    choose = random.Random(0).choices
    env = {f"V{n}": "".join(choose(["{", "}", "$", "v", "{v}", "{}"], k=6)) for n in range(2_000)}
    grid = {"v": 1}
    escaped = {name: parse_job({"grid": grid}).escape(text) for name, text in env.items()}
    assert set(env.items()) <= set(command_of(a_job(grid=grid, env=escaped)).environment)


@pytest.mark.parametrize(
    ("fields", "error"),
    [
        ({"grid": {"v": "1,,2"}}, "empty value"),
        ({"grid": {"v": ""}}, "empty value"),
        ({"grid": {"v": []}}, "no values"),
        ({"grid": {"v": [[1]]}}, "grid: must be a mapping"),
        ({"grid": {"v": "1-3,2"}}, "more than once"),
        ({"grid": {"v": "8-1"}}, "must ascend"),
        ({"grid": {"v": "0.1-0.5"}}, "not a range of integers"),
        ({"grid": {"v": "1..8"}}, "not a range of integers"),
        ({"grid": {"v": "1-1000", "w": "1-1000"}}, "more than 100000"),
        ({"grid": {"v": "1-1000", "w": "x" * 4000}}, "exceed"),
        ({"grid": {"v": ["\0"]}}, "without NUL"),
        ({"grid": {"PATH": "a"}}, "such as path"),
        ({"grid": {"a-b": "a"}}, "must be a letter"),
        ({"env": {"rate": "1"}}, "also a variable"),
        ({"secrets": ["rate"]}, "also a variable"),
        ({"count": 4}, "cannot be combined"),
        ({"items": [{"a": 1}, {"b": 1}]}, "give it to all"),
        ({"items": [{"rate": 1}]}, "also a name"),
        ({"output": "/logs/{seed}"}, "overwrite each other"),
        ({"command": ["run", "--rate", "{rtae}"]}, "did you mean {rate}"),
        ({"command": "run {RATE}"}, "did you mean {rate}"),
        ({"command": "run --depth {depth}"}, "add --grid depth"),
    ],
)
def test_a_mistake_is_refused(fields: dict[str, Any], error: str) -> None:
    with pytest.raises(ValueError, match=error):
        a_job(**{"grid": {"rate": "1,2", "seed": "1,2"}, **fields})


def test_no_value_enters_the_slurm_script_of_a_retry() -> None:
    job = a_job(grid={"v": "a b"}, env={SLURM_IDS: "", SLURM_SCRIPT: "true"})
    assert (SLURM_SCRIPT, "echo {v} {}") in command_of(with_script(job, "echo {v} {}")).environment

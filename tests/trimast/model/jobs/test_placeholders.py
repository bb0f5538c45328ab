"""The item of an instance stands in its command."""

import os
import subprocess

import pytest

from trimast.model.command import CommandInfo
from trimast.model.jobs.info import run_info, task_of
from trimast.model.jobs.parser import job_from_fields
from trimast.model.jobs.placeholders import has_placeholder, substitute_item


@pytest.mark.parametrize(
    ("text", "result"),
    [
        ("--seed={}", "--seed=7"),
        ("{}-{}", "7-7"),
        ("{{}}", "{}"),
        ('{"a": {{}}}', '{"a": {}}'),
        ("{ }", "{ }"),
    ],
)
def test_braces_stand_for_the_item(text: str, result: str) -> None:
    command = CommandInfo("run", shell=False, arguments=("run", text))
    assert substitute_item(command, "7").arguments == ("run", result)
    assert has_placeholder(command) is (text != result)


def test_an_item_cannot_become_part_of_a_shell_line() -> None:
    assert substitute_item(CommandInfo("cat {}"), "a; rm b").value == "cat 'a; rm b'"


def test_jobs_of_older_logs_keep_their_braces() -> None:
    job = job_from_fields({"name": "job", "command": "echo {}", "items": [1]})
    old = job.with_run(is_filled_in=False)
    values = [
        run_info(each, 0, 0, task_of(each, 0, 0, each.run.template.agent_id)).command.value
        for each in (job, old)
    ]
    assert values == ["echo 1", "echo {}"]
    assert not job.runs_like(old)


ITEMS = ["My File.txt", "a b; echo hi", "$(echo hi)`echo hi`", 'it\'s "so" \\ *', "a\necho hi"]


def execute(command: str | list[str], items: list[str]) -> list[str]:
    job = job_from_fields({"name": "job", "command": command, "items": items})
    outputs = []
    for number in range(job.count):
        task = run_info(job, number, 0, task_of(job, number, 0, job.run.template.agent_id)).command
        words = ["sh", "-c", task.value] if task.shell else task.arguments
        variables = {**os.environ, **dict(task.environment)}
        outputs.append(subprocess.check_output(words, env=variables, text=True))
    return outputs


@pytest.mark.parametrize("shell", [[], ["sh", "-c"], ["env", "bash", "-ec"]])
@pytest.mark.parametrize(
    "code",
    [
        "printf '[%s]' {}",
        "printf %s '[{}]'",
        ': "a case to let"; printf %s "[{}]" # {}',
        'printf "[%s]" "$(printf %s {})"',
        'x=`printf %s {}`; printf "[%s]" "$x"',
        "n=$((1 + (2))); eval true; case {} in *) printf '[%s]' {};; esac",
    ],
)
def test_an_item_stays_text_in_any_quotes(shell: list[str], code: str) -> None:
    assert execute([*shell, code] if shell else code, ITEMS) == [f"[{item}]" for item in ITEMS]


@pytest.mark.parametrize(
    "command",
    [
        "eval echo {}",
        "cd . && A=1 eval echo {}",
        "if true; then command eval echo {}; fi",
        "echo a; { eval echo {}; }",
        "A='x;y z' eval echo {}",
        "echo $(eval echo {})",
        "case a in a) eval echo {};; esac",
        "bash -e -c 'echo {}'",
        "[[ {} -eq 1 ]]",
        "cat <<E\n{}\nE",
        "echo $(({}))",
        "echo ${}",
        ["ssh", "host", "ls", "{}"],
        ["timeout", "5", "ssh", "host", "ls", "{}"],
    ],
)
def test_an_item_that_a_shell_would_interpret_is_refused(command: str | list[str]) -> None:
    job_from_fields({"name": "job", "command": command, "items": ["plain"]})
    with pytest.raises(ValueError, match=r'use the variable "\$TRIMAST_ITEM"'):
        job_from_fields({"name": "job", "command": command, "items": ITEMS})


@pytest.mark.parametrize(
    "code",
    [
        "printf '%.0s%s' eval.py {}",
        "printf %.0s%.0s%s --mode eval {}",
        "true eval/{}.txt && printf %s {}",
        "[[ -n {} ]] && printf %s {}",
        "true bash -e run.sh; printf %s {}",
    ],
)
def test_words_that_only_look_like_evaluation_are_accepted(code: str) -> None:
    assert execute(["bash", "-c", code], ITEMS) == list(ITEMS)


@pytest.mark.parametrize("command", ["{}", ["{}"], ["bash", "-c", "{}"]])
def test_a_command_that_is_only_the_placeholder_runs_the_items(command: str | list[str]) -> None:
    assert execute(command, ["echo a; echo 'b  c'"]) == ["a\nb  c\n"]

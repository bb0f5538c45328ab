"""The item of an instance stands in its command."""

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

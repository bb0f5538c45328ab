"""`-h` of a job command is short, and every long list of options is grouped by subject."""

import asyncio
import re

import pytest

from tests.harness.clients.command import trimast
from trimast.agent import config as agent_config
from trimast.cli.job import help_text
from trimast.cli.job.submit import run, submit
from trimast.master import config as master_config
from trimast.process.option_groups import OptionGroups


def read_help(arguments: str) -> str:
    result = asyncio.run(trimast(*arguments.split(), COLUMNS="80"))
    assert (result.code, result.err) == (0, "")
    return result.out


def list_flags(text: str) -> list[str]:
    return re.findall(r"(?m)^  (?:-\w, )?(--[a-z-]+)(?= [^a-z]|$)", text)


def test_the_short_help_fits_on_a_screen_and_begins_with_examples() -> None:
    listed = set()
    for command in ("submit", "run"):
        text = read_help(f"{command} -h")
        lines = text.splitlines()
        assert len(lines) <= 50
        assert max(map(len, lines)) <= 80
        assert lines[2] == "Examples:"
        assert lines[-1].endswith(f"trimast {command} --help")
        listed.update(list_flags(text))
    assert listed == set(help_text.COMMON_OPTIONS)


@pytest.mark.parametrize(
    ("commands", "groups"),
    [
        (["submit", "run"], help_text.OPTION_GROUPS),
        (["master run"], master_config.OPTION_GROUPS),
        (["agent run"], agent_config.OPTION_GROUPS),
    ],
    ids=["jobs", "master", "agent"],
)
def test_every_option_is_in_exactly_one_group(commands: list[str], groups: OptionGroups) -> None:
    listed = set()
    for command in commands:
        grouped, ungrouped = read_help(f"{command} --help").split("Other options:")
        assert list_flags(ungrouped) == ["--help"], "add the new option to OPTION_GROUPS"
        listed.update(list_flags(grouped))
    assert sorted(listed) == sorted(" ".join(groups.values()).split())


@pytest.mark.parametrize("arguments", ["df -h", "-- df -h", "--cpus 1 df -h", "--mem 1G df -h"])
def test_h_after_the_command_goes_to_the_command(arguments: str) -> None:
    for command in (submit, run):
        context = command.make_context(command.name, arguments.split())
        assert context.params["command"] == ("df", "-h")

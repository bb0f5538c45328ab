"""Arguments without a form in a request are refused by name, before a command uses them."""

import click
import pytest
from click.testing import CliRunner

from trimast.cli.__main__ import cli
from trimast.cli.command_table import HINTS

NOWHERE = ("--master", "127.0.0.1:1", "--timeout", "0")


@pytest.mark.parametrize(
    ("arguments", "told"),
    [
        (("job", "cancel", "caf\udce9"), r"'[NAME]...': 'caf\xe9' is not valid UTF-8"),
        (("run", "--user", "\udce9", "--", "true"), r"'--user': '\xe9' is not"),
        (
            ("submit", "--constraint", "a", "--constraint", "\udce9", "--", "true"),
            r"'--constraint': '\xe9' is",
        ),
        (("task", "kill", "t1", "--grace", "nan"), "'--grace': nan is not a number up to"),
        (("audit", "--last", "99999999999"), "'--last': 99999999999 is not a number up to"),
        (("jobs", "--timeout", "inf"), "'--timeout': inf is not a number up to"),
    ],
)
def test_a_value_is_refused_by_the_name_of_its_argument(
    arguments: tuple[str, ...], told: str
) -> None:
    result = CliRunner().invoke(cli, arguments)
    assert result.exit_code == 2
    assert f"Invalid value for {told}" in result.output


@pytest.mark.parametrize(
    ("arguments", "code", "told"),
    [
        (("run", *NOWHERE, "--", "cat", "\udce9"), 2, r"command: '\xe9' is not valid UTF-8; if it"),
        (("run", *NOWHERE, "--env", "A=\udce9", "--", "true"), 2, r"env.A: '\xe9' is not valid"),
        (("task", "exec", *NOWHERE, "t1", "--", "\udce9"), 2, r"command: '\xe9' is not valid"),
        (("health", "http://[::1"), 2, "is not a valid address"),
    ],
)
def test_an_error_is_one_sentence(arguments: tuple[str, ...], code: int, told: str) -> None:
    result = CliRunner().invoke(cli, arguments)
    assert (result.exit_code, told in result.output) == (code, True), result.output


def test_every_listed_command_exists() -> None:
    def load(group: click.Group) -> None:
        context = click.Context(group)
        for name in group.list_commands(context):
            command = group.get_command(context, name)
            assert command is not None
            if isinstance(command, click.Group):
                load(command)

    load(cli)


@pytest.mark.parametrize(
    ("arguments", "meant"),
    [
        (["squeue"], "trimast jobs"),
        (["stauts"], "trimast status"),
        (["top"], "trimast agents"),
        (["cp"], "trimast job fetch"),
        (["task", "cp"], "trimast task files"),
        (["port-forward"], "trimast job forward"),
        (["job", "stop", "web"], "trimast job cancel"),
        (["status", "web"], "trimast job show web"),
    ],
)
def test_a_guess_is_answered_with_the_right_command(arguments: list[str], meant: str) -> None:
    assert (
        f"did you mean `{meant}`?" in CliRunner().invoke(cli, arguments, prog_name="trimast").output
    )


@pytest.mark.parametrize("word", ["atop", "setup", "town"])
def test_another_word_is_not_taken_for_a_typo(word: str) -> None:
    assert "did you mean" not in CliRunner().invoke(cli, [word]).output


@pytest.mark.parametrize("name", ["job", "task"])
def test_each_command_of_a_group_has_a_hint_without_its_group(name: str) -> None:
    context = click.Context(cli)
    group = cli.get_command(context, name)
    assert isinstance(group, click.Group)
    assert set(group.list_commands(context)) <= {*cli.list_commands(context), *HINTS}


def test_a_guessed_option_gets_a_hint() -> None:
    output = CliRunner().invoke(cli, ["job", "retry", "--failed", "train"]).output
    assert "without options, it retries the failed" in output

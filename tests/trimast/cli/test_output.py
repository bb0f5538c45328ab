"""Times and messages are printed for people and for scripts."""

import json

import pytest

from trimast.cli.errors import Failed
from trimast.cli.output import format_duration, print_rows


@pytest.mark.parametrize(
    ("seconds", "text"), [(0, "0s"), (119, "119s"), (120, "2m"), (7_200, "2h"), (172_800, "2d")]
)
def test_times_have_the_largest_useful_unit(seconds: int, text: str) -> None:
    assert format_duration(seconds * 1000) == text


def test_control_characters_in_names_do_not_reach_the_terminal(
    capsys: pytest.CaptureFixture[str],
) -> None:
    rows = [{"id": "t1", "name": "\x1b]0;title\x07\u202eé\n"}]
    print_rows(rows, ("id", "name"), as_json=False, empty_message="")
    assert r"\x1b]0;title\x07\u202eé\n" in capsys.readouterr().out
    print_rows(rows, ("id", "name"), as_json=True, empty_message="")
    assert json.loads(capsys.readouterr().out) == rows


def test_control_characters_in_errors_are_escaped_as_well(
    capsys: pytest.CaptureFixture[str],
) -> None:
    Failed("there is no job \x1b[2J\nsecond line").show()
    assert capsys.readouterr().err == "trimast: there is no job \\x1b[2J\nsecond line\n"

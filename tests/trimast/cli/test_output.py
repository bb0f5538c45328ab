"""Listings and messages are printed for people and for scripts."""

import json

import pytest

from trimast.cli.errors import Failed
from trimast.cli.output import print_rows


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


def test_a_long_last_cell_does_not_pad_the_other_lines(capsys: pytest.CaptureFixture[str]) -> None:
    rows = [
        {"id": "first", "count": 1, "held": True, "reason": "a long reason"},
        {"id": "id", "count": 20, "held": None, "reason": "short"},
    ]
    print_rows(rows, list(rows[0]), as_json=False, empty_message="")
    assert capsys.readouterr().out.splitlines() == [
        "id     count  held  reason",
        "first      1  yes   a long reason",
        "id        20  -     short",
    ]

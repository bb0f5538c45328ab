"""Descriptions of jobs are refused before they are sent if they have no form in a message."""

from datetime import date
from typing import Any

import pytest

from trimast.jobs.description import BadDescription, check_description


@pytest.mark.parametrize(
    ("fields", "told"),
    [
        (
            {"command": ["echo", "caf\udce9.txt"]},
            r"command: 'caf\xe9.txt' is not valid UTF-8; if it",
        ),
        ({"items": ["a", "\ud800"]}, r"items: '\ud800' is not"),
        ({"env": {"A": "\udcff"}}, r"env.A: '\xff' is not"),
        ({"env": {"\udcff": "a"}}, r"env: '\xff' is not"),
        ({"command": "x" * 1000 + "\udc80"}, "command: '" + "x" * 40 + r"\x80' is not"),
        (
            {"cron": {"schedule": date(2026, 1, 2)}},
            "cron.schedule: must be a string, number, list or mapping",
        ),
    ],
)
def test_an_error_names_the_field(fields: dict[str, Any], told: str) -> None:
    with pytest.raises(BadDescription) as refused:
        check_description(fields)
    assert str(refused.value).startswith(told)


def test_all_that_json_and_utf8_can_write_is_left_to_the_masters() -> None:
    check_description({"command": "é\0", "items": [1, None], "count": 1e400, "x": {"y": [True]}})

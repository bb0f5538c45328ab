"""Requests whose parts multiply each other's cost are refused, or take linear time."""

import json
from typing import Any

import pytest

from tests.fuzz.cpu_budget import cpu_budget
from trimast.master.api.jobs.parser import parse_job
from trimast.model.ports import as_resources

NAMES = [f"n{number}" for number in range(30_000)]


@pytest.mark.parametrize(
    ("fields", "message"),
    [
        ({"ports": 1, "resources": "ports:[1-100000]"}, "resources: .* 65535 ports"),
        ({"resources": dict.fromkeys(NAMES, 1)}, "resources: .* 1000 amounts"),
        ({"resources": "disk:1e999999"}, "resources: disk is not a number"),
        ({"command": "{}" * 3_000, "items": ["x" * 3_000]}, "items: .* limit of 2097152"),
        ({"command": "{}", "output": "%a", "items": ["{}" * 3_000]}, "items: .* limit of 2097152"),
        ({"after": NAMES, "input_from": [f"x{name}" for name in NAMES]}, "after: .* 100 jobs"),
        ({"env": dict.fromkeys(NAMES, ""), "count": 40}, "env: .* at most 5000 variables"),
        ({"labels": dict.fromkeys(NAMES, ""), "service": True}, "env: .* 1000 variables and label"),
        ({"command": "{}" * 6_000, "items": ["x"] * 200}, "command: .* 200 placeholders"),
        ({"command": NAMES, "count": 500}, "command: .* 2000 arguments"),
        ({"secrets": NAMES}, "secrets: .* 32 items"),
        ({"constraints": NAMES}, "constraints: at most 1000"),
        ({"cron": "1," * 300 + "1 * * * *"}, "cron: .* 500 characters"),
        ({"outputs": ["[a-z]" * 17]}, "outputs: .* 16 character classes"),
    ],
)
def test_a_costly_job_is_refused_with_the_field_and_the_limit(
    fields: dict[str, Any], message: str
) -> None:
    description = json.dumps({"name": "job", "command": "true", **fields})
    with cpu_budget(len(description)), pytest.raises(ValueError, match=message):
        parse_job(description)


def test_arithmetic_on_many_ranges_does_not_compare_every_pair() -> None:
    even = as_resources(range(0, 60_000, 2))
    thirds = as_resources(range(0, 60_000, 3))
    with cpu_budget(60_000):
        both = even.common(thirds)
        assert both == as_resources(range(0, 60_000, 6))
        assert (even - both) + both == even

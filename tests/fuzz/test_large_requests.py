"""Requests whose parts multiply each other's cost are refused, or take linear time."""

from typing import Any

import pytest

from tests.fuzz.budgets import call_with_line_budget
from tests.fuzz.costly_inputs import COSTLY_JOBS, describe_job
from trimast.master.api.jobs.parser import parse_job
from trimast.model.ports import as_resources


@pytest.mark.parametrize(("fields", "message"), COSTLY_JOBS)
def test_a_costly_job_is_refused_with_the_field_and_the_limit(
    fields: dict[str, Any], message: str
) -> None:
    description = describe_job(fields)
    with pytest.raises(ValueError, match=message):
        call_with_line_budget(lambda: parse_job(description), len(description))


def test_arithmetic_on_many_ranges_does_not_compare_every_pair() -> None:
    even = as_resources(range(0, 60_000, 2))
    thirds = as_resources(range(0, 60_000, 3))

    def calculate() -> None:
        both = even.common(thirds)
        assert both == as_resources(range(0, 60_000, 6))
        assert (even - both) + both == even

    call_with_line_budget(calculate, 60_000)

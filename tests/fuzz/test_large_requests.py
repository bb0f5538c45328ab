"""Requests whose parts multiply each other's cost are refused, or take linear time."""

import json
from typing import Any, Final

import pytest

from tests.fuzz.budgets import call_with_line_budget, make_strings_counted, memory_budget
from tests.fuzz.costly_inputs import COSTLY_JOBS, describe_job
from trimast.master.api.jobs.parser import parse_job
from trimast.model.jobs.parser import job_from_fields
from trimast.model.ports import as_resources

SHORT_JOBS: Final = [
    (fields, message) for fields, message in COSTLY_JOBS if len(describe_job(fields)) < 20_000
]
"""The jobs that are costly because of what they expand to, and not because of their length."""


@pytest.mark.parametrize(("fields", "message"), COSTLY_JOBS)
def test_a_costly_job_is_refused_with_the_field_and_the_limit(
    fields: dict[str, Any], message: str
) -> None:
    description = describe_job(fields)
    counted_fields = make_strings_counted(json.loads(description))
    with pytest.raises(ValueError, match=message):
        call_with_line_budget(lambda: job_from_fields(counted_fields), len(description))


@pytest.mark.parametrize(("fields", "message"), SHORT_JOBS)
def test_a_costly_job_is_refused_before_it_is_expanded(
    fields: dict[str, Any], message: str
) -> None:
    """One line can expand all placeholders or a range of ports, but the result needs memory."""
    parse_job(describe_job({}))  # The first call fills caches.
    description = describe_job(fields)
    with memory_budget(len(description)), pytest.raises(ValueError, match=message):
        parse_job(description)


def test_arithmetic_on_many_ranges_does_not_compare_every_pair() -> None:
    even = as_resources(range(0, 60_000, 2))
    thirds = as_resources(range(0, 60_000, 3))

    def calculate() -> None:
        both = even.common(thirds)
        assert both == as_resources(range(0, 60_000, 6))
        assert (even - both) + both == even

    call_with_line_budget(calculate, 60_000)

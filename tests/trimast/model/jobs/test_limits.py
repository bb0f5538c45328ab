"""Each limit of a job is the largest value that is accepted."""

from collections.abc import Callable
from typing import Any

import pytest

from trimast.model.command import NAME_BYTES_MAX, URIS_MAX, VALUE_CHARS_MAX
from trimast.model.framework import ROLE_CHARS_MAX
from trimast.model.jobs import validation
from trimast.model.jobs.arrays import INDEXES_MAX, parse_array
from trimast.model.jobs.choices import CALLERS_MAX, CALLS_MAX
from trimast.model.jobs.cron import SCHEDULE_CHARS_MAX
from trimast.model.jobs.items import ITEMS_BYTES_MAX
from trimast.model.jobs.names import NAME_CHARS_MAX, TIME_CHARS
from trimast.model.jobs.parser import job_from_fields
from trimast.model.jobs.results import OUTPUTS_MAX
from trimast.model.jobs.routes import TRAEFIK_CHARS_MAX
from trimast.model.resources import RANGE_END_MAX, SCALAR_MILLI_MAX
from trimast.model.strings import ARGUMENT_BYTES_MAX


def names(count: int) -> list[str]:
    return [f"name{number}" for number in range(count)]


@pytest.mark.parametrize(
    ("field", "limit", "value_of", "other_fields"),
    [
        ("name", NAME_CHARS_MAX, lambda size: "x" * size, {}),
        ("name", NAME_CHARS_MAX - TIME_CHARS, lambda size: "x" * size, {"cron": "@daily"}),
        ("role", ROLE_CHARS_MAX, lambda size: "x" * size, {}),
        ("command", ARGUMENT_BYTES_MAX, lambda size: "x" * size, {}),
        ("cwd", validation.PATH_BYTES_MAX, lambda size: "x" * size, {}),
        ("count", validation.SERVICE_COUNT_MAX, int, {"service": True}),
        ("count", validation.GANG_MAX, int, {"gang": True}),
        ("count", CALLERS_MAX, int, {"calls": CALLS_MAX}),
        ("after", validation.AFTER_MAX, names, {}),
        ("constraints", validation.CONSTRAINTS_MAX, names, {}),
        ("outputs", OUTPUTS_MAX, names, {}),
        ("outputs", 1_000, lambda size: ["x" * size], {}),
        ("results", 500, lambda size: "s3://bucket/".ljust(size, "x"), {}),
        ("publish", 65_535, lambda port: [port], {}),
        ("time_limit", 365, lambda days: f"{days}d", {}),
        ("cron", SCHEDULE_CHARS_MAX, lambda size: "0".ljust(size - 7) + "* * * *", {}),
        ("uris", URIS_MAX, lambda count: [f"/{name}" for name in names(count)], {}),
        ("uris", VALUE_CHARS_MAX, lambda size: ["http://h/x?".ljust(size, "x")], {}),
        ("uris", NAME_BYTES_MAX, lambda size: ["/" + "x" * size], {}),
        ("resources", SCALAR_MILLI_MAX // 1000, lambda amount: f"disk:{amount}", {}),
        ("resources", RANGE_END_MAX, lambda last: f"ids:[{last}-{last}]", {}),
        # Every job also has cpus and mem.
        (
            "resources",
            validation.RESOURCE_PARTS_MAX - 2,
            lambda count: dict.fromkeys(names(count), 1),
            {},
        ),
        ("items", ITEMS_BYTES_MAX // 64, lambda size: ["x" * size] * 64, {}),
        (
            "items",
            validation.EXPANSION_CHARS_MAX // 32,
            lambda size: ["x" * size],
            {"command": ["echo", *["{}"] * 32]},
        ),
        (
            "env",
            validation.COPIED_PAIRS_MAX // validation.GANG_MAX,
            lambda count: dict.fromkeys(names(count), "x"),
            {"service": True},
        ),
        (
            "labels",
            TRAEFIK_CHARS_MAX - len("traefik.enable"),
            lambda size: {"traefik.enable": "x" * size},
            {"service": True},
        ),
    ],
)
def test_a_field_may_reach_its_limit_but_not_exceed_it(
    field: str, limit: int, value_of: Callable[[int], Any], other_fields: dict[str, Any]
) -> None:
    fields = {"name": "job", "command": ["true"], **other_fields}
    job_from_fields({**fields, field: value_of(limit)})
    with pytest.raises(ValueError, match=f"^{field}: "):
        job_from_fields({**fields, field: value_of(limit + 1)})


def test_the_limit_of_an_array_is_for_all_ranges_together() -> None:
    indexes, _ = parse_array(f"1-{INDEXES_MAX}")
    assert len(indexes) == INDEXES_MAX
    with pytest.raises(ValueError, match="must have at most"):
        parse_array(f"0,1-{INDEXES_MAX}")

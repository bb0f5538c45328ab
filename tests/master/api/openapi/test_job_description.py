"""The described fields of a job, with their bounds and defaults, are those that masters read."""

import re
from collections.abc import Iterator, Mapping
from typing import Any, Final

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from trimast.master.api.openapi.document import Schema
from trimast.master.api.openapi.job_description import build_job_schemas
from trimast.model.jobs.info import JobInfo
from trimast.model.jobs.names import validate_job_name
from trimast.model.jobs.parser import job_from_fields
from trimast.model.units import duration_ms

JOB_SCHEMAS: Final = build_job_schemas()
TABLES: Final[Mapping[str, tuple[Schema, Mapping[str, Any]]]] = {
    "": (JOB_SCHEMAS["JobSpec"], {}),
    "health": (JOB_SCHEMAS["HealthSpec"], {"port": 80}),
    "cron": (JOB_SCHEMAS["CronSpec"], {"schedule": "@daily"}),
    "update": (JOB_SCHEMAS["UpdateSpec"], {}),
    "uris": (JOB_SCHEMAS["UriSpec"], {"value": "/file"}),
}
"""Each table of a description, with the fields that it needs."""
DURATION: Final = JOB_SCHEMAS["HealthSpec"]["properties"]["delay"]["anyOf"][0]["pattern"]
NAME: Final = JOB_SCHEMAS["JobSpec"]["properties"]["name"]["pattern"]


def read(table: str, fields: Mapping[str, Any]) -> JobInfo:
    """Raises ValueError."""
    job = {"name": "job", "command": ["true"]}
    inner = {**TABLES[table][1], **fields}
    if table:
        return job_from_fields({**job, table: [inner] if table == "uris" else inner})
    return job_from_fields({**job, **inner})


def described(word: str) -> list[Any]:
    """Table, field and value of each schema that has this word."""
    return list(_described(word))


def _described(word: str) -> Iterator[Any]:
    for table, (schema, _) in TABLES.items():
        for name, of_field in schema["properties"].items():
            for each in (of_field, *of_field.get("anyOf", ())):
                referred = JOB_SCHEMAS.get(each.get("$ref", "").rpartition("/")[2], {})
                if word in (merged := {**referred, **each}):
                    yield pytest.param(table, name, merged[word], id=f"{table}.{name}")


@pytest.mark.parametrize("table", TABLES)
def test_every_field_is_described_and_no_other(table: str) -> None:
    with pytest.raises(ValueError, match="unknown field") as error:
        read(table, {"?": 1})
    known = str(error.value).partition("the fields are: ")[2]
    assert set(TABLES[table][0]["properties"]) == set(known.split(", "))


@pytest.mark.parametrize(("table", "name", "lowest"), described("minimum"))
def test_lower_numbers_are_refused(table: str, name: str, lowest: int) -> None:
    assert not is_out_of_bounds(table, name, lowest)
    assert is_out_of_bounds(table, name, lowest - 1)


@pytest.mark.parametrize(("table", "name", "highest"), described("maximum"))
def test_higher_numbers_are_refused(table: str, name: str, highest: int) -> None:
    assert not is_out_of_bounds(table, name, highest)
    assert is_out_of_bounds(table, name, highest + 1)


def is_out_of_bounds(table: str, name: str, number: int) -> bool:
    try:
        read(table, {name: number})
    except ValueError as error:
        return re.search(f"{name}: must be a", str(error)) is not None
    return False


@pytest.mark.parametrize(("table", "name", "default"), described("default"))
def test_a_default_is_the_same_as_an_absent_field(table: str, name: str, default: Any) -> None:
    assert read(table, {name: default}) == read(table, {})


@pytest.mark.parametrize(("table", "name", "names"), described("enum"))
def test_every_choice_is_accepted(table: str, name: str, names: list[str]) -> None:
    for each in names:
        read(table, {name: each})


@given(st.text("0123456789.smhd", max_size=14))
def test_durations_have_the_described_form(text: str) -> None:
    is_described = re.search(DURATION, text) is not None
    try:
        duration_ms(text)
    except ValueError:
        assert not is_described
    else:
        assert is_described


@given(st.text(st.characters(max_codepoint=127, exclude_characters="\n"), max_size=3))
@example("last")
@example("last2")
@example("a:any")
@example("build@feature")
@example("nightly@2026-11-23T01:30Z")
def test_names_have_the_described_form(name: str) -> None:
    assert (re.search(NAME, name) is not None) == (validate_job_name(name) is None)


@pytest.mark.parametrize("table", TABLES)
def test_null_is_described_wherever_it_is_accepted(table: str) -> None:
    schema, needed = TABLES[table]
    for name, of_field in schema["properties"].items():
        is_optional = name not in schema["required"]
        assert ({"type": "null"} in of_field.get("anyOf", ())) is is_optional, name
        if is_optional and name not in needed and (table, name) != ("", "command"):
            assert read(table, {name: None}) == read(table, {})

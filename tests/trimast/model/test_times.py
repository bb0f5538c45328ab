"""The times that `agent drain --at` accepts."""

from datetime import datetime

import pytest

from trimast.model.times import parse_planned_time, resolve_begin

MONDAY_NOON = datetime.fromisoformat("2027-01-04T12:00")


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("18:00", "2027-01-04T18:00"),
        ("9:30", "2027-01-05T09:30"),
        ("Fri 18:00", "2027-01-08T18:00"),
        ("monday 12:00", "2027-01-11T12:00"),
        ("2027-02-01 08:00", "2027-02-01T08:00"),
        ("2027-02-01T08:00Z", "2027-02-01T09:00+01:00"),
        (" 2027-02-01  08:00 ", "2027-02-01T08:00"),
        ("2027-02-01T06:00-08:00", "2027-02-01T14:00Z"),
        ("2027-02-01 06:00:00-08:00", "2027-02-01T14:00Z"),
    ],
)
def test_a_time_without_a_date_is_the_next_that_matches(text: str, expected: str) -> None:
    assert parse_planned_time(text, MONDAY_NOON) == datetime.fromisoformat(expected)


@pytest.mark.parametrize("text", ["", "Fri", "25:00", "soon 18:00", "1800", "2027-13-01"])
def test_other_texts_are_refused(text: str) -> None:
    with pytest.raises(ValueError, match=r"."):
        parse_planned_time(text, MONDAY_NOON)


@pytest.mark.parametrize(
    "clock", ["18.30", "18,30", "18:30.5", "06:00-18:00", "06:00-08:00", "06-08"]
)
def test_neither_a_fraction_nor_a_zone_is_guessed(clock: str) -> None:
    with pytest.raises(ValueError, match="2027-01-08"):
        parse_planned_time(f"2027-01-08 {clock}", MONDAY_NOON)


@pytest.mark.parametrize(
    ("given", "expected"),
    [
        ("now", "2027-01-04T12:00"),
        ("now+90", "2027-01-04T12:01:30"),
        ("now+1hour", "2027-01-04T13:00"),
        ("now+2weeks", "2027-01-18T12:00"),
        ("now+1h30m", "2027-01-04T13:30"),
        ("16:00", "2027-01-04T16:00"),
        ("11:00:30", "2027-01-05T11:00:30"),
        ("4:30 PM", "2027-01-04T16:30"),
        ("midnight", "2027-01-05T00:00"),
        ("teatime", "2027-01-04T16:00"),
        ("tomorrow", "2027-01-05T00:00"),
        ("013127", "2027-01-31T00:00"),
        ("01/31/27-18:00", "2027-01-31T18:00"),
        ("2027-01-31", "2027-01-31T00:00"),
        ("2027-01-31T18:00+05:00", "2027-01-31T13:00Z"),
        (MONDAY_NOON, "2027-01-04T12:00"),
    ],
)
def test_a_begin_gets_the_local_zone(given, expected: str) -> None:
    resolved = datetime.fromisoformat(resolve_begin(given, MONDAY_NOON))
    assert resolved == datetime.fromisoformat(expected).astimezone()


@pytest.mark.parametrize(
    "text", ["", "soon", "now+", "now+999999999weeks", "25:00", "now-1hour", "1830"]
)
def test_an_invalid_begin_gets_examples(text: str) -> None:
    with pytest.raises(ValueError, match="examples: 18:00"):
        resolve_begin(text, MONDAY_NOON)

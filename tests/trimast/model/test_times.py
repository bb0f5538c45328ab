"""The times that `agent drain --at` accepts."""

from datetime import datetime

import pytest

from trimast.model.times import parse_planned_time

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

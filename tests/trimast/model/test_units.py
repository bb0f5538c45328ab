"""Durations such as 90s, 5m and 2h."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from trimast.model.units import (
    duration_ms,
    duration_text,
    format_duration,
    format_elapsed,
    format_iso_timestamp,
    format_timestamp,
)


@pytest.mark.parametrize(
    ("text", "milliseconds"),
    [
        ("90s", 90_000),
        ("5m", 300_000),
        ("1.5h", 5_400_000),
        ("20ms", 20),
        ("1h30m", 5_400_000),
        ("1m5ms", 60_005),
        ("2H", 7_200_000),
        ("90min", 5_400_000),
        ("1h 30m", 5_400_000),
        ("1H30M", 5_400_000),
        (" 2 days 5 Seconds", 172_805_000),
    ],
)
def test_durations_have_a_unit(text: str, milliseconds: int) -> None:
    assert duration_ms(text) == milliseconds


@pytest.mark.parametrize("text", ["", "5", "5 months", "-1s", "1w", "s", "1h30"])
def test_other_texts_are_refused(text: str) -> None:
    with pytest.raises(ValueError, match=r"is not a valid duration \(examples: 90s, 1h30m, "):
        duration_ms(text)


@given(st.integers(0, 10**9))
def test_a_formatted_duration_can_be_parsed(milliseconds: int) -> None:
    assert duration_ms(duration_text(milliseconds)) == milliseconds


@pytest.mark.parametrize(
    ("seconds", "text"), [(0, "0s"), (119, "119s"), (120, "2m"), (7_200, "2h"), (172_800, "2d")]
)
def test_times_have_the_largest_useful_unit(seconds: int, text: str) -> None:
    assert format_duration(seconds * 1000) == text


@pytest.mark.parametrize(
    ("time_ms", "text"),
    [
        (85, "85ms"),
        (1_000, "1.0s"),
        (4_200, "4.2s"),
        (9_950, "10s"),
        (60_000, "1m00s"),
        (725_000, "12m05s"),
        (3_600_000, "1h00m"),
        (12_000_000, "3h20m"),
    ],
)
def test_longer_elapsed_times_are_less_precise(time_ms: int, text: str) -> None:
    assert format_elapsed(time_ms) == text


def test_timestamps_are_in_utc() -> None:
    assert format_timestamp(1_500) == "1970-01-01 00:00:01 UTC"
    assert format_iso_timestamp(1_500) == "1970-01-01T00:00:01.500+00:00"


def test_a_timestamp_beyond_the_calendar_is_shown_as_a_number() -> None:
    assert format_timestamp(2**63) == f"{2**63} ms"


def test_a_capital_m_alone_is_not_guessed() -> None:
    with pytest.raises(ValueError, match="minutes or months"):
        duration_ms("3M")

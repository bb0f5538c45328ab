"""Durations such as 90s, 5m and 2h."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from trimast.model.units import duration_ms, duration_text


@pytest.mark.parametrize(
    ("text", "milliseconds"),
    [
        ("90s", 90_000),
        ("5m", 300_000),
        ("1.5h", 5_400_000),
        ("20ms", 20),
        ("1h30m", 5_400_000),
        ("1m5ms", 60_005),
    ],
)
def test_durations_have_a_unit(text: str, milliseconds: int) -> None:
    assert duration_ms(text) == milliseconds


@pytest.mark.parametrize("text", ["", "5", "5 min", "-1s", "1w", "s", "1h30"])
def test_other_texts_are_refused(text: str) -> None:
    with pytest.raises(ValueError, match=r"is not a valid duration \(examples: 90s, 1h30m, "):
        duration_ms(text)


@given(st.integers(0, 10**9))
def test_a_formatted_duration_can_be_parsed(milliseconds: int) -> None:
    assert duration_ms(duration_text(milliseconds)) == milliseconds

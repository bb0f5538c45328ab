"""The patterns in `outputs` stay in the sandbox, and limit what readers can ask for."""

import pytest

from trimast.model.jobs.patterns import (
    BOTH_STREAMS,
    CLASSES_MAX,
    PATTERN_CHARS_MAX,
    is_within_outputs,
    normalize_output,
    validate_pattern,
)


@pytest.mark.parametrize(
    ("template", "part", "limit"),
    [("{}", "x", PATTERN_CHARS_MAX), ("{}", "[ab]", CLASSES_MAX), ("[{}]", "a-ü", CLASSES_MAX)],
)
def test_the_size_of_a_pattern_is_limited(template: str, part: str, limit: int) -> None:
    assert validate_pattern(template.format(part * limit)) is None
    assert validate_pattern(template.format(part * (limit + 1))) is not None


@pytest.mark.parametrize(
    ("pattern", "is_within"),
    [
        *((pattern, True) for pattern in ("*", BOTH_STREAMS, "run?", "run1", "plots/*.png")),
        *((pattern, False) for pattern in ("run*", "run12", "plots2", "secret")),
    ],
)
def test_a_reader_is_confined_to_the_outputs(pattern: str, is_within: bool) -> None:
    assert is_within_outputs(pattern, ("plots", "run?")) is is_within


@pytest.mark.parametrize(("pattern", "normalized"), [("./a//b/", "a/b"), (".", "*")])
def test_redundant_slashes_and_dots_are_dropped(pattern: str, normalized: str) -> None:
    assert normalize_output(pattern) == normalized


@pytest.mark.parametrize("pattern", ["", "/a", "a/../b", "a\0"])
def test_an_output_must_be_below_the_sandbox(pattern: str) -> None:
    with pytest.raises(ValueError, match="below the sandbox"):
        normalize_output(pattern)


def test_hyphens_outside_of_a_class_are_no_ranges() -> None:
    assert validate_pattern("a-ü" * (CLASSES_MAX + 1)) is None

"""Runs each target briefly: with truncated, changed, joined and random input."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.fuzz.targets import TARGETS
from tests.fuzz.valid_inputs import SOUND


def test_every_target_has_a_valid_example() -> None:
    assert set(SOUND) == set(TARGETS)


@pytest.mark.parametrize("name", TARGETS)
def test_truncated_examples_are_read_or_refused(name: str) -> None:
    for end in range(len(SOUND[name]) + 1):
        TARGETS[name](SOUND[name][:end])


@pytest.mark.parametrize("name", TARGETS)
def test_examples_with_a_flipped_bit_are_read_or_refused(name: str) -> None:
    for at in range(8 * len(SOUND[name])):
        flipped = bytearray(SOUND[name])
        flipped[at // 8] ^= 1 << at % 8
        TARGETS[name](bytes(flipped))


@pytest.mark.parametrize("name", TARGETS)
@pytest.mark.parametrize("examples", [50, pytest.param(150, marks=pytest.mark.long)])
def test_any_bytes_are_read_or_refused(name: str, examples: int) -> None:
    sound = SOUND[name]
    cuts = st.integers(0, len(sound))

    @settings(max_examples=examples)
    @given(begin=cuts, end=cuts, between=st.binary(max_size=64))
    def takes(begin: int, end: int, between: bytes) -> None:
        TARGETS[name](sound[:begin] + between + sound[end:])

    takes()


@pytest.mark.long
@pytest.mark.parametrize("name", TARGETS)
def test_examples_with_a_repeated_part_take_linear_time(name: str) -> None:
    """Random changes rarely produce the long repetitions on which a parser becomes slow."""
    sound = SOUND[name]
    for length in (1, 2, 4, 6):
        for begin in range(0, len(sound), 1 + len(sound) // 60):
            repeated = sound[begin : begin + length] * (60_000 // length)
            TARGETS[name](sound[:begin] + repeated + sound[begin:])

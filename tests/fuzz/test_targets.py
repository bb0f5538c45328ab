"""Runs each target briefly: with truncated, changed, joined and random input."""

from functools import partial

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.fuzz.budgets import call_with_line_budget
from tests.fuzz.costly_inputs import repeat_parts
from tests.fuzz.targets import TARGETS
from tests.fuzz.valid_inputs import SOUND


def run_target(name: str, data: bytes) -> None:
    call_with_line_budget(partial(TARGETS[name], data), len(data))


def test_every_target_has_a_valid_example() -> None:
    assert set(SOUND) == set(TARGETS)


@pytest.mark.parametrize("name", TARGETS)
def test_truncated_examples_are_read_or_refused(name: str) -> None:
    for end in range(len(SOUND[name]) + 1):
        run_target(name, SOUND[name][:end])


@pytest.mark.parametrize("name", TARGETS)
def test_examples_with_a_flipped_bit_are_read_or_refused(name: str) -> None:
    for at in range(8 * len(SOUND[name])):
        flipped = bytearray(SOUND[name])
        flipped[at // 8] ^= 1 << at % 8
        run_target(name, bytes(flipped))


@pytest.mark.parametrize("name", TARGETS)
@pytest.mark.parametrize("examples", [50, pytest.param(150, marks=pytest.mark.long)])
def test_any_bytes_are_read_or_refused(name: str, examples: int) -> None:
    sound = SOUND[name]
    cuts = st.integers(0, len(sound))

    @settings(max_examples=examples)
    @given(begin=cuts, end=cuts, between=st.binary(max_size=64))
    def takes(begin: int, end: int, between: bytes) -> None:
        run_target(name, sound[:begin] + between + sound[end:])

    takes()


@pytest.mark.long
@pytest.mark.parametrize("name", TARGETS)
def test_examples_with_a_repeated_part_take_linear_time(name: str) -> None:
    for data in repeat_parts(SOUND[name]):
        run_target(name, data)

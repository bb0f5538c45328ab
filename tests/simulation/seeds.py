"""Splits the seeds or cases of a test: CI runs some, `make test-long` the others."""

import os
from collections.abc import Container, Iterable, Iterator
from typing import Any

import pytest

_OFFSET = int(os.environ.get("SEED_OFFSET", "0"))
"""Added to every seed, so that `make soak` does not repeat the runs of the other suites."""
_RUNS_MAX = 5
_SEED_STRIDE = 1_000_003


def with_long(seeds: Iterable[int], short: int, *, step: int = 1) -> list[Any]:
    """Return the seeds as parameters. Of those below `short`, one in `step` is not marked long."""
    shifted_seeds = [seed + _OFFSET for seed in seeds]
    return [
        seed
        if seed < short and (seed + 1) % step == 0
        else pytest.param(seed, marks=pytest.mark.long)
        for seed in shifted_seeds
    ]


def seeds_from(seed: int, *, until: str) -> Iterator[int]:
    """Yield the seed and a few others, and fail the test unless it leaves the loop before that.

    A run may lack by chance the situation that a test is about, which `until` describes. The test
    checks that run like any other, and continues with the next seed.
    """
    for run in range(_RUNS_MAX):
        yield seed + run * _SEED_STRIDE
    pytest.fail(f"none of {_RUNS_MAX} runs from seed {seed} had {until}")


def long_if_in(cases: Iterable[object], long: Container[object]) -> list[Any]:
    """Return the cases as parameters, and mark those in `long`."""
    return [pytest.param(case, marks=pytest.mark.long) if case in long else case for case in cases]

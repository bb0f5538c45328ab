"""Splits the seeds or cases of a test: `make test` runs some, `make test-long` the others."""

import os
from collections.abc import Container, Iterable
from typing import Any

import pytest

_OFFSET = int(os.environ.get("SEED_OFFSET", "0"))
"""Added to every seed, so that `make soak` does not repeat the runs of the other suites."""


def with_long(seeds: Iterable[int], short: int, *, step: int = 1) -> list[Any]:
    """Return the seeds as parameters. Of those below `short`, one in `step` is not marked long."""
    shifted_seeds = [seed + _OFFSET for seed in seeds]
    return [
        seed
        if seed < short and (seed + 1) % step == 0
        else pytest.param(seed, marks=pytest.mark.long)
        for seed in shifted_seeds
    ]


def long_if_in(cases: Iterable[object], long: Container[object]) -> list[Any]:
    """Return the cases as parameters, and mark those in `long`."""
    return [pytest.param(case, marks=pytest.mark.long) if case in long else case for case in cases]

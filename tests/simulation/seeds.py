"""Splits the seeds of a test: `make test` runs the first ones, `make test-long` the others."""

from collections.abc import Iterable
from typing import Any

import pytest


def with_long(seeds: Iterable[int], short: int, *, step: int = 1) -> list[Any]:
    """Return the seeds as parameters. Of those below `short`, one in `step` is not marked long."""
    return [
        seed
        if seed < short and (seed + 1) % step == 0
        else pytest.param(seed, marks=pytest.mark.long)
        for seed in seeds
    ]

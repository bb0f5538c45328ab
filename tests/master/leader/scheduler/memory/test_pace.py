"""The number of instances to prefetch."""

import pytest

from trimast.master.leader.scheduler.memory.pace import (
    FIRST_RUNNING_MAX,
    INITIAL_PREFETCH_DEPTH,
    SHORT_MS,
    Pace,
)


@pytest.mark.parametrize(
    ("each_ms", "running", "left", "depth"),
    [
        (None, FIRST_RUNNING_MAX, 1_000, INITIAL_PREFETCH_DEPTH),
        (None, FIRST_RUNNING_MAX + 1, 1_000, 0),
        (None, 1, 2 * INITIAL_PREFETCH_DEPTH, 0),
        (SHORT_MS, 1, 1_000, 1),
        (SHORT_MS + 1, 1, 1_000, 0),
    ],
)
def test_instances_are_prefetched_if_they_are_short_or_a_guess_is_cheap(
    each_ms: int | None, running: int, left: int, depth: int
) -> None:
    assert Pace(0, each_ms=each_ms).prefetch_depth(running, left) == depth

"""The usual capacity ends up as it was, whatever users do to trees during their walks."""

from pathlib import Path

import pytest

from trimast.agent.sandbox.collector.capacity import (
    READINGS_MAX,
    AccountSum,
    Reading,
    UsualCapacity,
)
from trimast.agent.sandbox.collector.shared_blocks import SharedBlocks
from trimast.agent.sandbox.contents import Size
from trimast.agent.sandbox.footprints import NO_GRID

RELEASED_S = 100.0


def make_reading(free_bytes: int, assumed_bytes: int = 0) -> Reading:
    capacity = Size(free_bytes + assumed_bytes)
    accounts = AccountSum(Size(), {}, {})
    return Reading(
        capacity,
        Size(free_bytes),
        has_room=True,
        is_full=False,
        accounts=accounts,
        time_ms=0,
        accounts_ms=0,
    )


def record_room(capacity: UsualCapacity, free_bytes: int) -> None:
    for _ in range(READINGS_MAX):
        capacity.update(make_reading(free_bytes, capacity.assumed.bytes))
    capacity.save()


def release_trees(path: Path, estimates: list[int]) -> UsualCapacity:
    """Return the capacity of a disk of 900 bytes, of which unmeasured trees hold 400."""
    capacity = UsualCapacity(path, SharedBlocks(NO_GRID))
    record_room(capacity, 900)
    for tree, estimate in enumerate(estimates):
        capacity.assume([(tree, Size(estimate))], make_reading(500), RELEASED_S)
    record_room(capacity, 500)
    return capacity


@pytest.mark.parametrize("order", [(0, 1), (1, 0)])
@pytest.mark.parametrize(("sizes", "changed"), [((450, 400), {0}), ((200, 200), {0, 1})])
def test_trees_that_end_together_share_what_was_missing(
    tmp_path: Path, sizes: tuple[int, int], changed: set[int], order: tuple[int, int]
) -> None:
    capacity = release_trees(tmp_path / "capacity", [0, 0])
    measured: list[int] = []
    for tree in order:
        changed_s = RELEASED_S + 1 if tree in changed else 0
        with capacity.correcting(tree, lambda: Size(sum(measured)), changed_s):
            measured.append(sizes[tree])
    assert capacity.size == Size(900)


@pytest.mark.parametrize("estimate", [0, 400])
def test_a_tree_that_shrinks_before_a_restart_counts_once(tmp_path: Path, estimate: int) -> None:
    record_room(release_trees(tmp_path / "capacity", [estimate]), 900)
    restarted = UsualCapacity(tmp_path / "capacity", SharedBlocks(NO_GRID))
    restarted.load()
    assert restarted.size == Size(900)

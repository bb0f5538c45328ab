"""Full collections visit only new objects, and all objects from time to time."""

import gc
import weakref
from collections.abc import Callable, Iterator
from contextlib import contextmanager

import pytest

from trimast.cli.__main__ import GC_THRESHOLD
from trimast.process.garbage_collector import enable_incremental_gc


@pytest.fixture(scope="module", autouse=True)
def _freeze_again() -> Iterator[None]:
    """These tests unfreeze what `conftest.py` has frozen, which would slow down all later tests."""
    was_frozen = not any(tracked is Cycle for tracked in gc.get_objects())
    yield
    if was_frozen:
        gc.freeze()


class Cycle:
    def __init__(self) -> None:
        self.itself = self


@contextmanager
def small_batches(
    freeze_count_min: int, *, in_use: int = 0, may_take_long: bool = True
) -> Iterator[list[Callable[[], int]]]:
    """Yields the requested collections."""
    asked: list[Callable[[], int]] = []
    end = enable_incremental_gc(
        soon=asked.append,
        in_use=lambda: in_use,
        may_take_long=lambda: may_take_long,
        freeze_count_min=freeze_count_min,
        counted_every=2,
    )
    try:
        yield asked
    finally:
        end()


def test_objects_that_survive_a_full_collection_are_frozen() -> None:
    kept = [[number] for number in range(50_000)]
    with small_batches(10**9):
        gc.collect()
        assert gc.get_freeze_count() > len(kept)
        assert len(gc.get_objects()) < len(kept)
    assert gc.get_freeze_count() == 0


def test_objects_from_the_start_are_frozen() -> None:
    gone = weakref.ref(Cycle())
    with small_batches(10**9):
        gc.collect()
        assert gone() is not None
    gc.collect()
    assert gone() is None


def test_unfrozen_objects_are_collected_at_once() -> None:
    with small_batches(0) as asked:
        gc.collect()
        asked.clear()
        gc.collect()
        assert len(asked) == 1


def test_new_garbage_is_still_found() -> None:
    with small_batches(10**9):
        gc.collect()
        gone = weakref.ref(Cycle())
        gc.collect()
        assert gone() is None


def test_garbage_among_frozen_objects_is_collected_when_many_more_are_frozen_than_needed() -> None:
    assert collections_until_found(in_use=0) == 3, "counted each second time, found the time after"


def test_frozen_objects_are_not_visited_again_while_they_are_needed() -> None:
    assert collections_until_found(in_use=10**9) is None


def collections_until_found(in_use: int) -> int | None:
    """Number of collections until a frozen cycle is freed."""
    with small_batches(0, in_use=in_use):
        cycle = Cycle()
        gone = weakref.ref(cycle)
        gc.collect()
        del cycle
        for number in range(2, 12):
            gc.collect()
            if gone() is None:
                return number
    return None


def test_a_full_collection_is_requested_long_before_python_would_start_one() -> None:
    with small_batches(10**9) as asked:
        gc.collect()
        kept = [[number] for number in range(80_000)]
        assert len(asked) == 1, "and once, until it was"
        gone = weakref.ref(Cycle())
        asked.pop()()
        assert gone() is None
        assert gc.get_count()[2] == 0
        assert len(kept) == 80_000


def test_batches_are_small_in_a_process_that_the_command_line_started() -> None:
    thresholds = gc.get_threshold()
    gc.set_threshold(GC_THRESHOLD)
    try:
        with small_batches(10**9) as asked:
            kept = [[number] for number in range(80_000)]
            assert asked, f"no collection after {len(kept)} objects"
    finally:
        gc.set_threshold(*thresholds)


def test_frozen_objects_are_not_visited_while_a_pause_would_do_harm() -> None:
    with small_batches(0, may_take_long=False):
        for _ in range(4):
            gc.collect()
            assert gc.get_freeze_count() > 0

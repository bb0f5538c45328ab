"""The ledger explains the loss of room only with data that users have added during its period."""

from itertools import count, islice
from random import Random

import pytest

from trimast.agent.sandbox.collector.ledger import GrowthLedger, Period, TreeSize
from trimast.agent.sandbox.contents import Size
from trimast.agent.sandbox.recent_files import RecentFiles

BEGAN_S = 1.0
ROOM_BYTES = 100


def walk_once(before: TreeSize, size: int, changed: int) -> GrowthLedger:
    ledger = GrowthLedger()
    ledger.begin(Period(BEGAN_S, Size(ROOM_BYTES), Size(), Size(), {"tree": before}))
    recent = RecentFiles(BEGAN_S, changed=Size(changed))
    ledger.record_walk("tree", TreeSize(Size(size)), recent, default=TreeSize())
    return ledger


@pytest.mark.parametrize(
    ("before", "changed", "added"),
    [
        pytest.param(TreeSize(Size(50)), 50, 0, id="database"),
        pytest.param(TreeSize(Size(20)), 0, 30, id="long write"),
        pytest.param(TreeSize(Size(20), is_outdated=True), 0, 0, id="earlier growth"),
        pytest.param(TreeSize(Size(20), is_outdated=True), 50, 30, id="ongoing growth"),
        pytest.param(TreeSize(Size(60), shared=Size(40)), 50, 30, id="removed link"),
        pytest.param(TreeSize(Size(50), shared=Size(50)), 50, 50, id="overwritten clone"),
        pytest.param(TreeSize(Size(50), shared=Size(50)), 0, 0, id="clone of a deleted file"),
    ],
)
def test_an_old_file_counts_with_the_space_that_it_has_taken(
    before: TreeSize, changed: int, added: int
) -> None:
    ledger = walk_once(before, 50, changed)
    assert ledger.measure_unexplained(free=Size(), unwalked=Size()).bytes == ROOM_BYTES - added


def test_a_neighbor_that_takes_the_space_of_a_deleted_tree_causes_no_further_deletion() -> None:
    ledger = walk_once(TreeSize(Size(20)), 50, changed=50)
    ledger.record_deletion("tree", freed=Size(50))
    assert ledger.measure_unexplained(free=Size(), unwalked=Size()).bytes == ROOM_BYTES + 20


def walk_clones(ledger: GrowthLedger, size: int, shared: int) -> None:
    recent = RecentFiles(BEGAN_S, created=Size(size), changed=Size(size))
    found = TreeSize(Size(size), Size(shared))
    ledger.record_walk("tree", found, recent, default=TreeSize())


@pytest.mark.parametrize("seed", range(20))
def test_clones_never_change_the_blame_of_an_earlier_neighbor(seed: int) -> None:
    random = Random(seed)
    ledger = walk_once(TreeSize(), 0, changed=0)
    clock = count(1)
    written = 0
    cloned = 0
    for reading_count in [3, *random.choices([1, 3], k=10)]:
        for now_ms in islice(clock, reading_count):
            ledger.record_free(Size(60 - written), Size(), now_ms, walked_ms=now_ms)
        assert ledger.measure_unexplained(Size(60 - written), unwalked=Size()).bytes == 40
        if random.random() < 0.3 and (saved := ledger.take_snapshot()):
            ledger = GrowthLedger()
            ledger.begin(saved)
        written += random.randrange(6)
        cloned += random.randrange(200)
        for now_ms in islice(clock, random.randrange(5)):  # The walk is slow.
            ledger.record_free(Size(60 - written), Size(), now_ms, walked_ms=0)
        walk_clones(ledger, written + cloned, shared=written + cloned)


def test_clones_that_are_found_just_before_a_crash_are_no_new_data() -> None:
    ledger = walk_once(TreeSize(), 0, changed=0)
    walk_clones(ledger, 40, shared=40)
    saved = ledger.take_snapshot()
    assert saved is not None
    assert not any(saved.written)


def test_a_file_that_is_linked_later_is_new_data() -> None:
    ledger = walk_once(TreeSize(), 0, changed=0)
    walk_clones(ledger, 40, shared=0)
    for now_ms in range(1, 5):
        ledger.record_free(Size(60), Size(), now_ms, walked_ms=now_ms)
    walk_clones(ledger, 40, shared=40)
    ledger.record_free(Size(60), Size(), now_ms=5, walked_ms=5)
    assert not any(ledger.measure_unexplained(Size(60), unwalked=Size()))


def test_a_new_file_that_is_moved_and_linked_stays_new_data() -> None:
    ledger = walk_once(TreeSize(), 0, changed=0)
    ledger.record_walk("cache", TreeSize(Size(40)), RecentFiles(BEGAN_S), default=TreeSize())
    for now_ms in range(1, 5):
        ledger.record_free(Size(60), Size(), now_ms, walked_ms=now_ms)
    ledger.record_walk("cache", TreeSize(), RecentFiles(BEGAN_S), default=TreeSize())
    walk_clones(ledger, 40, shared=40)
    ledger.record_free(Size(60), Size(), now_ms=5, walked_ms=5)
    assert not any(ledger.measure_unexplained(Size(60), unwalked=Size()))

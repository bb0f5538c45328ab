"""The ledger explains the loss of room only with data that users have added during its period."""

from collections.abc import Iterable
from itertools import count, islice
from random import Random

import pytest

from trimast.agent.sandbox.collector.external_blocks import ExternalBlocks
from trimast.agent.sandbox.collector.ledger import GrowthLedger, Period, TreeKind, TreeSize
from trimast.agent.sandbox.collector.shared_blocks import SharedBlocks
from trimast.agent.sandbox.contents import Size
from trimast.agent.sandbox.footprints import (
    NO_FOOTPRINT,
    NO_GRID,
    Footprint,
    Grid,
    PackedPoints,
    Sample,
    TreeId,
)
from trimast.agent.sandbox.recent_files import RecentFiles

BEGAN_S = 1.0
ROOM_BYTES = 100


def walk_once(before: TreeSize, size: int, changed: int) -> GrowthLedger:
    ledger = GrowthLedger(ExternalBlocks(SharedBlocks(NO_GRID)))
    ledger.begin(Period(BEGAN_S, Size(ROOM_BYTES), Size(), Size(), {"tree": before}))
    recent = RecentFiles(BEGAN_S, changed=Size(changed))
    ledger.record_walk(
        "tree", Size(size), NO_FOOTPRINT, recent, default=TreeSize(), kind=TreeKind.OLD_SANDBOX
    )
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
    footprint = Footprint(Sample(shared=PackedPoints.pack(range(shared)), counted=shared))
    ledger.record_walk(
        "tree", Size(size), footprint, recent, default=TreeSize(), kind=TreeKind.OLD_SANDBOX
    )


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
            ledger = GrowthLedger(ExternalBlocks(SharedBlocks(NO_GRID)))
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
    ledger.record_walk(
        "cache",
        Size(40),
        NO_FOOTPRINT,
        RecentFiles(BEGAN_S),
        default=TreeSize(),
        kind=TreeKind.OLD_SANDBOX,
    )
    for now_ms in range(1, 5):
        ledger.record_free(Size(60), Size(), now_ms, walked_ms=now_ms)
    ledger.record_walk(
        "cache",
        Size(),
        NO_FOOTPRINT,
        RecentFiles(BEGAN_S),
        default=TreeSize(),
        kind=TreeKind.OLD_SANDBOX,
    )
    walk_clones(ledger, 40, shared=40)
    ledger.record_free(Size(60), Size(), now_ms=5, walked_ms=5)
    assert not any(ledger.measure_unexplained(Size(60), unwalked=Size()))


class Array:
    """Tasks with clones, on a disk that has one sample point in each 1,000 bytes."""

    def __init__(self) -> None:
        self.shared = SharedBlocks(Grid(None, Size(1000, 1)))
        self.free = Size(10**8)
        self.period = Period(BEGAN_S, self.free, Size(), Size(), {})
        self.ledger = GrowthLedger(ExternalBlocks(self.shared))
        self.ledger.begin(self.period)
        self._clock = count(1)

    def run_task(self, size_bytes: int, points: Iterable[int], *, taken_bytes: int) -> None:
        now_ms = next(self._clock)
        size = Size(size_bytes)
        recent = RecentFiles(BEGAN_S, created=size, changed=size)
        footprint = Footprint(Sample(shared=PackedPoints.pack(points), counted=size_bytes))
        self.ledger.record_walk(
            str(now_ms), size, footprint, recent, default=TreeSize(), kind=TreeKind.OLD_SANDBOX
        )
        self.shared.put(TreeId("ann", now_ms), footprint)
        self.free = self.free.minus(Size(taken_bytes))
        self.ledger.record_free(self.free, Size(), now_ms, walked_ms=now_ms)


def test_further_clones_of_a_data_set_do_not_explain_the_writes_of_a_neighbor() -> None:
    array = Array()
    for taken_bytes in [0, *[5000] * 100]:
        array.run_task(10**6, range(1000), taken_bytes=taken_bytes)
    assert array.period.written.bytes <= array.shared.tolerance.bytes


@pytest.mark.parametrize("seed", range(5))
def test_new_files_with_clones_count_although_most_have_no_sample_point(seed: int) -> None:
    random = Random(seed)
    array = Array()
    for number in range(5000):
        points = [number, number] if random.random() < 0.2 else []
        array.run_task(400, points, taken_bytes=200)
    assert array.period.written.bytes == pytest.approx(5000 * 200, rel=0.05)


def test_a_new_file_beside_older_clones_is_new_data() -> None:
    array = Array()
    cloned = Size(10**6)
    footprint = Footprint(Sample(shared=PackedPoints.pack(range(1000)), counted=cloned.bytes))
    array.shared.put(TreeId("ann", "tree"), footprint)
    new = Size(500_000)
    recent = RecentFiles(BEGAN_S, created=new, changed=new)
    before = TreeSize(cloned, shared=cloned)
    array.ledger.record_walk(
        "tree", cloned.plus(new), footprint, recent, default=before, kind=TreeKind.OLD_SANDBOX
    )
    array.ledger.record_free(array.free.minus(new), Size(), now_ms=1, walked_ms=1)
    assert array.period.written == new

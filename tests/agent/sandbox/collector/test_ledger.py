"""The ledger explains the loss of room only with data that users have added during its period."""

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

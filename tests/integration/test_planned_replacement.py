"""An autoscaling group replaces the masters of a cluster, one at a time."""

from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from tests.harness.cluster.master_group import MasterGroup

pytestmark = pytest.mark.timeout(300)


@pytest.fixture
def group(tmp_path: Path) -> Iterator[MasterGroup]:
    with closing(MasterGroup(tmp_path, size=3)) as group:
        yield group


def test_a_rolling_replacement_keeps_the_quorum(group: MasterGroup) -> None:
    group.found("--spares", "1")
    first, second, third = group.masters

    group.destroy(first, is_orderly=True)
    group.boot()
    group.run("health", "--wait", "60", f"{group.address(group.masters[-1])}:5050")
    assert group.list_voters() == set(map(group.address, group.masters))

    assert "as a spare" in group.boot()
    group.destroy(second, is_orderly=True)
    # The spare has the vote already, so that the next failure is survived.
    group.destroy(third, is_orderly=False)
    group.run("role", "set", "survivor", "--weight", "2")

"""An autoscaling group replaces the masters of a cluster, one at a time."""

import os
import signal
from collections.abc import Iterator
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest

from tests.harness.cluster.master_group import MasterGroup
from tests.harness.conditions import eventually

pytestmark = pytest.mark.timeout(300)


@pytest.fixture
def group(tmp_path: Path) -> Iterator[MasterGroup]:
    with closing(MasterGroup(tmp_path, size=3)) as group:
        yield group


def test_a_rolling_replacement_keeps_the_quorum(group: MasterGroup) -> None:
    group.found("--spares", "1")
    first, second, third = group.masters

    group.destroy(first, is_orderly=True)
    refusal = group.run("health", "--quorum", "--wait", "0", code=1)
    assert "the next master must not stop" in refusal
    assert "the cluster tolerates 1 failure" in group.boot()
    assert group.list_voters() == set(map(group.address, group.masters))

    assert "as a spare" in group.boot()
    group.destroy(second, is_orderly=True)
    # The spare has the vote already, so that the next failure is survived.
    os.kill(group.pid(third), signal.SIGSTOP)
    group.run("role", "set", "survivor", "--weight", "2")
    # The connections of a machine without power stay open.
    anybody = f"{group.address(group.masters[-1])}:5050"
    group.run("health", "--quorum", "--wait", "0", anybody, user="nobody", code=1)
    os.kill(group.pid(third), signal.SIGCONT)
    assert "tolerates 1 failure" in group.run("health", "--quorum", anybody, user="nobody")


def has_compacted_again(group: MasterGroup, master: Path, snapshots: int) -> bool:
    """Write an entry, and return whether the master has compacted twice since that count."""
    group.run("role", "set", "filler", "--weight", "2")
    return group.read_log(master).count("snapshot_written") >= snapshots + 2


def test_the_audit_log_outlives_all_masters(group: MasterGroup) -> None:
    group.compact_often()
    group.found()
    group.run("grant", "mallory", "operator")
    snapshots = [group.read_log(master).count("snapshot_written") for master in group.masters]
    for master, count in zip(group.masters, snapshots, strict=True):
        assert eventually(partial(has_compacted_again, group, master, count))
    entries = group.run("audit", "--last", "0")
    assert "grant mallory operator" in entries

    for master in list(group.masters):
        group.destroy(master, is_orderly=False)
        group.boot(group.address(master))
    assert any("snapshot_offered" in group.read_log(master) for master in group.masters)
    assert group.run("audit", "--last", "0").startswith(entries)
    assert group.run("audit", "--verify").count("complete and unchanged") == 3

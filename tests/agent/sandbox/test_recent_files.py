"""A walk tells new files from changed ones, whatever a task does to their times."""

import os
import subprocess
from pathlib import Path

import pytest

from tests.harness.agent.sandbox_files import wait_for_next_timestamp
from trimast.agent.sandbox.disk_usage import measure_tree
from trimast.agent.sandbox.recent_files import RecentFileCounter, RecentFiles
from trimast.model.units import MIB


@pytest.mark.parametrize(
    ("script", "created_mib", "changed_mib"),
    [
        ("ln -s old link", 0, 0),
        ("ln old link", 0, 1),
        ("fallocate -l 3M old", 0, 3),
        ("rm old; fallocate -l 2M old; touch -d 2001-01-01 old", 2, 2),
    ],
)
def test_only_a_new_inode_counts_as_created(
    disk: Path, script: str, created_mib: int, changed_mib: int
) -> None:
    (disk / "old").write_bytes(os.urandom(MIB))
    since_s = wait_for_next_timestamp(disk / "probe")
    subprocess.run(["sh", "-c", script], cwd=disk, check=True)

    counter = RecentFileCounter(lambda: since_s)
    measure_tree(disk, on_entry=counter.add_entry)
    assert counter.files.created.bytes // MIB == created_mib
    assert counter.files.changed.bytes // MIB == changed_mib


def test_files_become_old_during_a_walk(tmp_path: Path) -> None:
    tree = tmp_path / "tree"
    tree.mkdir()
    (tree / "first").touch()
    (tree / "second").touch()
    later_s = wait_for_next_timestamp(tmp_path / "probe")
    times_s = iter([0.0, 0.0, later_s])

    counter = RecentFileCounter(lambda: next(times_s))
    measure_tree(tree, on_entry=counter.add_entry)
    assert counter.files == RecentFiles(later_s, is_complete=False)

"""A launcher cleans the directory of exit statuses while an earlier keeper still writes to it."""

import os
from pathlib import Path

import pytest

from trimast.agent.launcher.launch import Launch
from trimast.agent.launcher.messages import LaunchPhase
from trimast.agent.launcher.orphans import ORPHANS, Orphans
from trimast.model.ids import FrameworkId, LaunchId, TaskId, TaskKey

NAME = LaunchId(TaskKey(FrameworkId("crawler"), TaskId("t1")), 7)


def test_an_exit_status_that_the_keeper_is_writing_is_kept(tmp_path: Path) -> None:
    directory = tmp_path / ORPHANS
    directory.mkdir()
    # The keeper may be of release 1.0, so these names are fixed.
    for name in ("544-9.new", "600-9.new", "601-9"):
        (directory / name).touch()
    launch = Launch(NAME, LaunchPhase.RUNNING, pid=544, start_ticks=9)

    Orphans(str(tmp_path)).remove_unknown([launch])

    assert [path.name for path in directory.iterdir()] == ["544-9.new"]


def test_the_keeper_may_rename_a_file_after_it_was_listed(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    stale = tmp_path / ORPHANS / "601-9"
    stale.parent.mkdir()
    stale.touch()

    with monkeypatch.context() as patch:
        patch.setattr(os, "listdir", lambda _directory: ["600-9.new", stale.name])
        Orphans(str(tmp_path)).remove_unknown([])

    assert not stale.exists()

"""Fetching in place, when the directory is not one plain tree, or a write fails."""

import errno
import os
from pathlib import Path
from tempfile import TemporaryDirectory
from unittest.mock import Mock

import pytest

from trimast.jobs import destination
from trimast.jobs.destination import Destination, Origin

JOB = {"name": "fit", "index": 1, "submitted_at_ms": 2**50, "is_service": False}


def fetch(directory, *paths):
    with Destination(directory, JOB, overwrites=False, may_mix=False, is_in_place=True) as place:
        for path in paths:
            (place.staging / path).parent.mkdir(parents=True, exist_ok=True)
            (place.staging / path).write_text("new")
        place.commit(dict.fromkeys(paths, Origin(0, is_success=True)), {})


def test_results_follow_a_link_to_another_file_system(tmp_path):
    with TemporaryDirectory(dir="/dev/shm") as scratch:
        (tmp_path / "results").symlink_to(scratch)
        (tmp_path / "results/table").write_text("old")
        paths = ("results/table", "results/plots/loss", "summary")
        fetch(tmp_path, *paths)
        assert [(tmp_path / path).read_text() for path in paths] == 3 * ["new"]
        assert sorted(os.listdir(scratch)) == ["plots", "table"]


def test_a_failure_says_where_the_earlier_files_are(tmp_path, monkeypatch):
    (tmp_path / "table").write_text("old")
    monkeypatch.setattr(destination, "_replace", Mock(side_effect=OSError(errno.ENOSPC, "full")))
    with pytest.raises(OSError, match="the earlier contents of") as raised:
        fetch(tmp_path, "table")
    assert Path(str(raised.value).split()[-1], "table").read_text() == "old"

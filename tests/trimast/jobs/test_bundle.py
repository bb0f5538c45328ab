"""Files that jobs bring along."""

import io
import os
import tarfile
from pathlib import Path

import pytest

from trimast.jobs import bundle as job_bundle
from trimast.jobs.bundle import bundle


@pytest.fixture(autouse=True)
def _some_files(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "here" / "data").mkdir(parents=True)
    (tmp_path / "here" / "run.py").write_text("run")
    (tmp_path / "here" / "data" / "a").write_text("a")
    (tmp_path / "other").write_text("other")
    monkeypatch.chdir(tmp_path / "here")


def test_files_keep_their_place_in_the_current_directory() -> None:
    with tarfile.open(fileobj=io.BytesIO(bundle(["run.py", "data/", "../other"]))) as tar:
        assert sorted(tar.getnames()) == ["data", "data/a", "other", "run.py"]


def test_equal_contents_make_equal_bundles() -> None:
    before = bundle(["run.py", "data"])
    os.utime("run.py", (0, 0))
    assert bundle([Path("data"), "run.py"]) == before


def test_missing_and_large_files_are_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    with pytest.raises(ValueError, match=r"files: .*nothing: No such file"):
        bundle(["nothing"])
    monkeypatch.setattr(job_bundle, "CONTENT_BYTES_MAX", 3)
    with pytest.raises(ValueError, match="a directory that the agents share"):
        bundle(["run.py", "data"])

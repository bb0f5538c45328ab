"""A file is replaced completely or not at all."""

import os
import stat
from pathlib import Path

import pytest

from trimast.process.durable_files import replace_file


def test_a_draft_from_before_a_crash_is_overwritten(tmp_path: Path) -> None:
    path = tmp_path / "file"
    draft = tmp_path / "draft"
    path.write_bytes(b"old")
    draft.write_bytes(b"a longer draft")
    replace_file(path, b"new", draft=draft, sync=False)
    assert path.read_bytes() == b"new"
    assert not draft.exists()


def test_the_new_file_has_the_given_mode(tmp_path: Path) -> None:
    path = tmp_path / "file"
    replace_file(path, b"new", draft=tmp_path / "draft", sync=False, mode=0o600)
    assert stat.S_IMODE(path.stat().st_mode) == 0o600


def test_the_draft_is_synced_before_the_rename_and_the_directory_after_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    synced: list[tuple[Path, bool]] = []

    def record_sync(file: int) -> None:
        synced.append((Path(f"/dev/fd/{file}").readlink(), Path("file").exists()))

    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(os, "fsync", record_sync)
    replace_file("file", b"new", draft="draft", sync=True)
    assert synced == [(tmp_path / "draft", False), (tmp_path, True)]

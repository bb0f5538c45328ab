"""An incarnation continues only in the same boot and work directory."""

import shutil
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from trimast.agent.server.incarnation import begin_incarnation
from trimast.agent.server.work_dir import WorkDir, open_work_dir


@pytest.fixture
def work_dir(tmp_path: Path) -> Iterator[WorkDir]:
    with closing(open_work_dir(tmp_path / "work")) as opened:
        opened.journal.touch()
        yield opened


def test_a_reboot_begins_an_incarnation_and_a_restart_continues_it(
    work_dir: WorkDir, monkeypatch: pytest.MonkeyPatch
) -> None:
    first = begin_incarnation(work_dir)
    monkeypatch.setattr("trimast.agent.server.incarnation.boot_id", lambda: "another boot")
    second = begin_incarnation(work_dir)
    assert second.id != first.id
    assert (second.machine, second.ancestors) == (first.machine, (first.id,))
    assert begin_incarnation(work_dir) == second


def test_a_copied_directory_is_a_descendant_in_another_place(
    work_dir: WorkDir, tmp_path: Path
) -> None:
    original = begin_incarnation(work_dir)
    shutil.copytree(work_dir.path, tmp_path / "copy")
    copy = begin_incarnation(WorkDir(tmp_path / "copy", lock=-1))
    assert copy.ancestors == (original.id,)
    assert copy.machine != original.machine


def test_an_incarnation_ends_with_its_journal(work_dir: WorkDir) -> None:
    first = begin_incarnation(work_dir)
    work_dir.journal.unlink()
    assert begin_incarnation(work_dir).id != first.id


@pytest.mark.parametrize("contents", [b"", bytes(100), b"{}"])
def test_a_damaged_file_is_replaced(work_dir: WorkDir, contents: bytes) -> None:
    work_dir.incarnation.write_bytes(contents)
    first = begin_incarnation(work_dir)
    assert begin_incarnation(work_dir) == first


def test_an_agent_starts_although_it_cannot_store_its_incarnation(work_dir: WorkDir) -> None:
    work_dir.incarnation.with_suffix(".new").mkdir()
    first = begin_incarnation(work_dir)
    assert begin_incarnation(work_dir).id != first.id

from pathlib import Path

import pytest

from tests.harness.agent.whole_agent import INCOMPATIBLE_JOURNAL
from trimast.agent.server.work_dir import WorkDirUnusable, open_work_dir


def test_missing_directories_are_created(tmp_path: Path) -> None:
    work_dir = open_work_dir(tmp_path / "a" / "b")
    assert work_dir.journal.parent.is_dir()
    assert work_dir.sandboxes.is_dir()
    work_dir.close()


def test_a_work_directory_serves_one_agent(tmp_path: Path) -> None:
    first = open_work_dir(tmp_path)
    with pytest.raises(WorkDirUnusable, match="is in use by another agent"):
        open_work_dir(tmp_path)
    first.close()
    open_work_dir(tmp_path).close()


def test_an_unusable_directory_is_named(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("")
    with pytest.raises(WorkDirUnusable, match=f"work_dir {tmp_path}/file cannot be used: "):
        open_work_dir(tmp_path / "file")


@pytest.mark.parametrize("name", ["meta/journal", "launcher/journal"])
def test_a_directory_of_another_format_is_refused_and_left_unchanged(
    tmp_path: Path, name: str
) -> None:
    journal = tmp_path / name
    journal.parent.mkdir()
    journal.write_bytes(INCOMPATIBLE_JOURNAL.read_bytes())
    with pytest.raises(WorkDirUnusable, match=r"incompatible version.*--recover cleanup"):
        open_work_dir(tmp_path)
    assert set(tmp_path.rglob("*")) == {journal, journal.parent}
    assert journal.read_bytes() == INCOMPATIBLE_JOURNAL.read_bytes()

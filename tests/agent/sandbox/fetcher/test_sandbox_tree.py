import os
from collections.abc import Iterator
from pathlib import Path

import pytest

from trimast.agent.sandbox.fetcher.sandbox_tree import SandboxTree
from trimast.agent.sandbox.fetcher.settings import FetchFailed


@pytest.fixture
def tree(tmp_path: Path) -> Iterator[SandboxTree]:
    tree = SandboxTree(tmp_path, None)
    yield tree
    tree.close()


def test_missing_parent_directories_are_created(tree: SandboxTree, tmp_path: Path) -> None:
    os.close(tree.file("a/b/c", 0o777))
    assert (tmp_path / "a/b/c").stat().st_mode & 0o777 == 0o755


def test_a_file_replaces_a_file_or_link_but_not_a_directory(
    tree: SandboxTree, tmp_path: Path
) -> None:
    (tmp_path / "link").symlink_to("/etc/passwd")
    (tmp_path / "directory").mkdir()
    os.close(tree.file("link"))
    assert (tmp_path / "link").read_bytes() == b""
    assert Path("/etc/passwd").stat().st_size > 0
    with pytest.raises(FetchFailed, match="already exists as a directory"):
        tree.file("directory")


@pytest.mark.parametrize(
    ("target", "leads_out"),
    [
        ("x", False),
        ("../x", False),
        ("../../x", True),
        ("x/../y", True),
        ("/x", True),
        ("", True),
        ("..", False),
    ],
)
def test_a_link_cannot_leave_the_sandbox(
    tree: SandboxTree, tmp_path: Path, target: str, leads_out: bool
) -> None:
    if leads_out:
        with pytest.raises(FetchFailed, match="escapes the sandbox"):
            tree.symlink("d/link", target)
    else:
        tree.symlink("d/link", target)
        assert os.readlink(tmp_path / "d/link") == target

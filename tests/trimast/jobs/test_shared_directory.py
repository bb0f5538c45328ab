"""A tool that needs a shared directory names it at submission, and when a task fails."""

import subprocess
from pathlib import Path

import pytest

from trimast.jobs.engines.shared_directory import describe_shared_directories, in_shared_directory
from trimast.process.mounts import Mount


def test_only_the_outermost_local_directories_are_named(monkeypatch: pytest.MonkeyPatch) -> None:
    kinds = [("/", "ext4"), ("/team", "autofs"), ("/team", "nfs4"), ("/team/fast", "tmpfs")]
    mounts = [Mount(0, path, kind, []) for path, kind in kinds]
    monkeypatch.setattr("trimast.process.mounts.read_mounts", lambda: mounts)
    assert describe_shared_directories("Hydra", [Path("/team"), Path("/team/ada")]) is None
    directories = map(Path, ["/ada", "/ada/logs", "/team", "/team/fast"])
    notice = describe_shared_directories("Hydra", directories)
    assert "must share /ada and /team/fast with" in str(notice)


def test_a_task_names_the_directory_that_it_cannot_enter(tmp_path: Path) -> None:
    directory = tmp_path / "it's $HOME"
    command = in_shared_directory(str(directory), ["pwd"])
    failed = subprocess.run(command, capture_output=True, text=True, check=False)
    assert (failed.returncode, failed.stdout) == (1, "")
    assert failed.stderr.startswith("the agents must share this directory")
    assert failed.stderr.endswith(f"{directory}\n")
    directory.mkdir()
    assert subprocess.check_output(command, text=True) == f"{directory}\n"

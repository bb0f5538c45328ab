"""Runs programs of the host for the test bed."""

import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path


def run(*command: str | Path, cwd: Path | None = None) -> str:
    """Return the standard output of a command, which must succeed."""
    done = subprocess.run(
        command, cwd=cwd, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False
    )
    assert done.returncode == 0, f"{command} failed:\n{done.stdout}{done.stderr}"
    return done.stdout


@contextmanager
def mounted(disk: Path) -> Iterator[Path]:
    """Mount a disk image that no machine uses, and yield its root directory."""
    root = disk.with_suffix(".root")
    root.mkdir(exist_ok=True)
    run("mount", "-o", "loop,noinit_itable", disk, root)
    try:
        yield root
    finally:
        run("umount", root)


def copy_disk(source: Path, target: Path) -> None:
    run("cp", "--sparse=always", source, target)

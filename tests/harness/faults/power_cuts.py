"""Keeps what a power cut could leave of a directory, at each step of some work."""

import os
import shutil
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

STEPS = ("fsync", "rename", "replace", "link", "unlink")


class PowerCuts:
    """Copies of a directory, in which each new file that was not synced has only zeros.

    Attributes:
        remains: The copies, of which the last is from after the work.
        unsynced: The directories that something was renamed into since their last sync.
    """

    def __init__(self, directory: Path, *, is_synced: bool) -> None:
        self.remains: list[Path] = []
        self.unsynced: set[Path] = set()
        self._directory = directory
        self._synced = {path.lstat().st_ino for path in directory.rglob("*") if is_synced}
        self._lock = threading.RLock()

    def cut(self) -> None:
        def copy(source: str, target: str) -> None:
            data = Path(source).read_bytes()
            is_synced = os.stat(source).st_ino in self._synced
            Path(target).write_bytes(data if is_synced else bytes(len(data)))
            shutil.copymode(source, target)

        target = self._directory.with_name(f"{self._directory.name}-{len(self.remains)}")
        with suppress(shutil.Error):  # Another thread has deleted a file.
            shutil.copytree(self._directory, target, symlinks=True, copy_function=copy)
        self.remains.append(target)

    def wrap(self, name: str):
        original = getattr(os, name)

        def step(*arguments, **options):
            with self._lock:
                self.cut()
                original(*arguments, **options)
                if name == "fsync":
                    file = arguments[0] if isinstance(arguments[0], int) else arguments[0].fileno()
                    self._synced.add(os.fstat(file).st_ino)
                    self.unsynced.discard(Path(f"/proc/self/fd/{file}").readlink())
                elif name == "rename":
                    self.unsynced.add(Path(arguments[1]).parent)

        return step


@contextmanager
def power_cuts(directory: Path, *, is_synced: bool = False) -> Iterator[PowerCuts]:
    """Watch the work in a block. `is_synced` says whether the existing files are on the disk."""
    cuts = PowerCuts(directory, is_synced=is_synced)
    with pytest.MonkeyPatch.context() as patch:
        for name in STEPS:
            patch.setattr(os, name, cuts.wrap(name))
        yield cuts
    cuts.cut()

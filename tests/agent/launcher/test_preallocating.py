"""Reserved space lets a journal grow on a full disk."""

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from agent.launcher.preallocating import AHEAD_BYTES, Preallocator, free_bytes


@pytest.fixture
def small_disk(tmp_path: Path) -> Iterator[Path]:
    subprocess.run(["mount", "-t", "tmpfs", "-o", "size=4m", "x", tmp_path], check=True)
    yield tmp_path
    subprocess.run(["umount", "--lazy", tmp_path], check=True)


def fill_up(path: Path) -> None:
    with path.open("wb", buffering=0) as file:
        try:
            while True:
                file.write(bytes(4096))
        except OSError:
            return


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can mount a small disk")
def test_a_file_with_reserved_space_grows_on_a_full_disk(small_disk: Path) -> None:
    journal = os.open(small_disk / "journal", os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    space = Preallocator(journal, 0)
    fill_up(small_disk / "fill")
    assert free_bytes(str(small_disk / "journal")) == 0
    written = 0
    while written < AHEAD_BYTES:
        written += os.write(journal, bytes(4096))
        space.extend(written)
    with pytest.raises(OSError, match="No space left"):
        os.write(journal, b"more")
    os.close(journal)


def test_reserving_space_does_not_change_the_file_size(tmp_path: Path) -> None:
    path = tmp_path / "journal"
    journal = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_APPEND)
    Preallocator(journal, 0)
    assert path.stat().st_size == 0
    os.write(journal, b"record")
    assert path.read_bytes() == b"record"
    os.close(journal)

"""Small disks for machines of a test, which it can fill up. Needs root."""

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

needs_small_disks = pytest.mark.skipif(os.geteuid() != 0, reason="only root can mount a small disk")
_FILL = "other-programs-fill-the-disk"


@contextmanager
def small_disk(path: Path, size_mib: int, *, inodes: int | None = None) -> Iterator[None]:
    """Mount a tmpfs of this size until the context exits.

    Args:
        path: Where it is mounted; created if it does not exist.
        inodes: The number of its inodes, or None for the kernel's default.
    """
    path.mkdir(parents=True, exist_ok=True)
    options = f"size={size_mib}m"
    if inodes is not None:
        options += f",nr_inodes={inodes}"
    subprocess.run(["mount", "-t", "tmpfs", "-o", options, "x", path], check=True)
    try:
        yield
    finally:
        subprocess.run(["umount", "--lazy", path], check=True)


def fill_up(disk: Path) -> None:
    """Fill a disk to the last byte."""
    subprocess.run(["dd", "if=/dev/zero", f"of={disk / _FILL}", "bs=4k"], capture_output=True)


def use_up_inodes(disk: Path) -> None:
    """Leave no room for another file or directory, until one is deleted."""
    usage = os.statvfs(disk)
    options = f"remount,nr_inodes={usage.f_files - usage.f_ffree}"
    subprocess.run(["mount", "-o", options, disk], check=True)


def free_space(disk: Path) -> None:
    (disk / _FILL).unlink()

"""An ext4 file system on a loop device, which a test can freeze. Needs root.

Every write to a frozen file system blocks, as on a failing network disk or during the snapshot of a
virtual machine. Reads continue. The tmpfs of `small_disks.py` cannot be frozen.
"""

import os
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

needs_loop_disks = pytest.mark.skipif(os.geteuid() != 0, reason="only root can mount a loop device")


class LoopDisk:
    """A file system that `loop_disk` has mounted at `path`."""

    def __init__(self, path: Path) -> None:
        self.path = path

    @contextmanager
    def frozen(self) -> Iterator[None]:
        """Block all writes until the context exits.

        Not even SIGKILL terminates a process that waits for a frozen file system, so leave this
        context before stopping the processes that use the disk.
        """
        # fsfreeze accepts any directory, and would freeze the file system of the machine.
        assert self.path.is_mount(), f"{self.path} is no longer mounted"
        subprocess.run(["fsfreeze", "--freeze", self.path], check=True)
        try:
            yield
        finally:
            subprocess.run(["fsfreeze", "--unfreeze", self.path], check=True)


@contextmanager
def loop_disk(path: Path, size_mib: int = 4096) -> Iterator[LoopDisk]:
    """Mount an empty file system at `path`, which is created if it does not exist.

    The image is a sparse file without a name. The kernel releases the image and the loop device
    when the last process has left the unmounted file system.
    """
    path.mkdir(parents=True, exist_ok=True)
    with tempfile.NamedTemporaryFile(dir=path.parent, suffix=".ext4") as image:
        image.truncate(size_mib << 20)
        subprocess.run(["mkfs.ext4", "-q", "-E", "lazy_journal_init", image.name], check=True)
        subprocess.run(["mount", "-o", "loop,noinit_itable", image.name, path], check=True)
    try:
        (path / "lost+found").rmdir()
        yield LoopDisk(path)
    finally:
        subprocess.run(["umount", "--lazy", path], check=True)

"""A file system on a loop device, which a test can freeze or switch off. Needs root.

Every write to a frozen file system blocks, as on a failing network disk or during the snapshot of a
virtual machine. Reads continue. The tmpfs of `small_disks.py` cannot be frozen.
"""

import fcntl
import os
import shutil
import struct
import subprocess
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Final

import pytest

_FS_IOC_SHUTDOWN: Final = 0x8004587D
_NO_LOG_FLUSH: Final = struct.pack("I", 2)
_LOOP_MAJOR: Final = 7
_KINDS: Final = {
    "ext4": ("mkfs.ext4 -E lazy_journal_init", "noinit_itable"),
    "ext4-with-quotas": ("mkfs.ext4 -O quota", "usrquota"),
    "xfs": ("mkfs.xfs", "defaults"),
}
"""The command that creates each kind of file system, and its mount options."""


def needs_file_system(name: str) -> pytest.MarkDecorator:
    """Skip a test on a machine that cannot provide a `loop_disk` with this file system."""
    is_supported = name in Path("/proc/filesystems").read_text().split()
    has_tools = shutil.which(f"mkfs.{name}") and os.access("/dev/loop-control", os.W_OK)
    return pytest.mark.skipif(not (is_supported and has_tools), reason=f"cannot mount {name}")


def drop_unsynced_data(mount_point: Path) -> None:
    """Shut down the file system of a loop device, so that its page cache is never written."""
    root = os.open(mount_point, os.O_RDONLY)
    try:
        # On any other file system, this call would take down a disk of the host.
        assert os.major(os.fstat(root).st_dev) == _LOOP_MAJOR, f"{mount_point} is not mounted"
        fcntl.ioctl(root, _FS_IOC_SHUTDOWN, _NO_LOG_FLUSH)
    finally:
        os.close(root)


class LoopDisk:
    """A file system that `loop_disk` has mounted at `path`."""

    def __init__(self, path: Path, image: str, options: str) -> None:
        self.path = path
        self._options = options
        self._mount(image)

    def _mount(self, image: str) -> None:
        subprocess.run(["mount", "-o", f"loop,{self._options}", image, self.path], check=True)
        self._image = os.open(image, os.O_RDONLY)

    def unmount(self) -> None:
        subprocess.run(["umount", "--lazy", self.path], check=True)
        os.close(self._image)

    def cut_power(self) -> None:
        """Discard all data that is not synced, and mount what remains."""
        drop_unsynced_data(self.path)
        # Other mount namespaces may keep the old file system alive, so the new one needs a copy.
        with tempfile.NamedTemporaryFile(dir=self.path.parent, suffix=".img") as copy:
            image = f"/proc/{os.getpid()}/fd/{self._image}"
            subprocess.run(["cp", "--sparse=always", image, copy.name], check=True)
            self.unmount()
            self._mount(copy.name)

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
def loop_disk(path: Path, size_mib: int = 4096, kind: str = "ext4") -> Iterator[LoopDisk]:
    """Mount an empty file system at `path`, which is created if it does not exist.

    The image is a sparse file without a name. The kernel releases the image and the loop device
    when the last process has left the unmounted file system.
    """
    command, options = _KINDS[kind]
    path.mkdir(parents=True, exist_ok=True)
    with tempfile.NamedTemporaryFile(dir=path.parent, suffix=".img") as image:
        image.truncate(size_mib << 20)
        subprocess.run([*command.split(), "-q", image.name], check=True)
        disk = LoopDisk(path, image.name, options)
    try:
        for directory in path.glob("lost+found"):
            directory.rmdir()
        yield disk
    finally:
        disk.unmount()

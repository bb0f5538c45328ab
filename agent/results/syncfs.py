"""Decides when to sync a whole file system, which is cheaper than syncing five small files.

That holds only while little else waits to be written. On NFS and FUSE, syncfs(2) is no substitute
for fsync(2), and before Linux 5.8 it does not report errors.
"""

import re
import time
from functools import lru_cache
from pathlib import Path
from typing import Final

from trimast.process.mounts import read_mounts
from trimast.process.system_calls import read_linux_version

_DIRTY_KIB_MAX: Final = 64 * 1024
_LOCAL: Final = ("ext4", "xfs", "tmpfs")


def can_sync_whole(device: int) -> bool:
    """Return whether `sync_whole` is safe and quick for the file system with this device number."""
    return device in _find_devices(int(time.monotonic()))


@lru_cache(1)
def _find_devices(_second: int) -> frozenset[int]:
    if read_linux_version() < (5, 8):
        return frozenset()
    try:
        memory = Path("/proc/meminfo").read_text()
        mounts = read_mounts()
    except OSError:
        return frozenset()
    if sum(map(int, re.findall(r"^(?:Dirty|Writeback): +(\d+)", memory, re.M))) > _DIRTY_KIB_MAX:
        return frozenset()
    return frozenset(mount.device for mount in mounts if mount.kind in _LOCAL)

"""Lets the kernel count and limit the files of a uid, on file systems with user quotas.

Source: quotactl_fd(2), which Linux has since 5.14.
"""

import os
import struct
from pathlib import Path
from typing import Final

from trimast.agent.sandbox.contents import Size
from trimast.process.disk_quotas import read_quota, set_quota
from trimast.process.system_calls import quotactl_fd
from trimast.process.user_paths import open_directory

_GET_QUOTA_STATE: Final = 0x5805 << 8
_QUOTA_STATE: Final = struct.Struct("=2xH76x")
"""The flags in `struct fs_quota_stat`, which all file systems with quotas report."""
_USER_QUOTAS_ENFORCED: Final = 2


def can_limit_growth(directory: Path) -> bool:
    """Return whether `limit_growth` has an effect. A file system may count without enforcing."""
    try:
        disk = open_directory(directory)
        try:
            state = quotactl_fd(disk, _GET_QUOTA_STATE, 0, bytes(_QUOTA_STATE.size))
        finally:
            os.close(disk)
    except OSError:
        return False
    [flags] = _QUOTA_STATE.unpack(state)
    return os.geteuid() == 0 and bool(flags & _USER_QUOTAS_ENFORCED)


def limit_growth(directory: Path, uid: int, room: Size) -> Size:
    """Let a uid take only this much more of a directory's disk, and return what it has there.

    This blocks. Raises OSError, as when the file system has no quotas or the agent is not root.
    """
    disk = open_directory(directory)
    try:
        quota = read_quota(disk, uid)
        used = Size(quota.used_bytes, quota.used_inodes)
        limit = used.plus(room)
        set_quota(disk, uid, bytes_max=limit.bytes, inodes_max=limit.files)
    finally:
        os.close(disk)
    return used

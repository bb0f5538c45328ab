"""Lets the kernel count and limit the files of a uid, on file systems with user quotas.

Source: quotactl_fd(2), which Linux has since 5.14.
"""

import os
import struct
from collections import Counter
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from trimast.agent.disk.free_space import read_disk
from trimast.agent.runtime.uids import has_account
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


def limit_users(directory: Path, uids: Sequence[tuple[str, int]], reserve: Size) -> dict[str, Size]:
    """Keep each user from taking all of the free space, and return their use. This blocks.

    Args:
        uids: The users with the uids of their tasks. A uid that several users share gets no quota.
    """
    free, _capacity = read_disk(directory)
    amounts = zip(free, reserve, strict=True)
    room = Size(*(max(left // 2, left - reserved // 4) for left, reserved in amounts))
    user_counts = Counter(uid for _, uid in uids)
    used: dict[str, Size] = {}
    with suppress(OSError):
        for user, uid in uids:
            # The quota of a Unix account is the operator's business.
            if user_counts[uid] == 1 and uid != os.geteuid() and not has_account(uid):
                used[user] = used.get(user, Size()).plus(limit_growth(directory, uid, room))
    return used

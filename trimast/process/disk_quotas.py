"""Reads and sets the disk quotas of users. Source: quotactl_fd(2), which Linux has since 5.14."""

import struct
from typing import Final, NamedTuple

from trimast.process.system_calls import quotactl_fd

GET_USER_QUOTA: Final = 0x800007 << 8
SET_USER_QUOTA: Final = 0x800008 << 8
DQBLK: Final = struct.Struct("=8QI4x")
"""The hard limit, soft limit and use of space, the same of inodes, two times, and flags."""
_QIF_LIMITS: Final = 1 | 4
_LIMIT_BLOCK_BYTES: Final = 1024


class DiskQuota(NamedTuple):
    """The use and the hard limits of a uid. A limit of 0 means that there is none."""

    used_bytes: int
    bytes_max: int
    used_inodes: int
    inodes_max: int


def read_quota(file: int, uid: int) -> DiskQuota:
    """Return the quota of a uid on the disk of an open file. Raises OSError if it has none."""
    fields = DQBLK.unpack(quotactl_fd(file, GET_USER_QUOTA, uid, bytes(DQBLK.size)))
    blocks_max, _, used_bytes, inodes_max, _, used_inodes, *_ = fields
    return DiskQuota(used_bytes, blocks_max * _LIMIT_BLOCK_BYTES, used_inodes, inodes_max)


def set_quota(file: int, uid: int, *, bytes_max: int, inodes_max: int) -> None:
    """Set the hard limits of a uid on the disk of an open file. Raises OSError."""
    # To the kernel, 0 means no limit.
    blocks_max = max(1, bytes_max // _LIMIT_BLOCK_BYTES)
    limits = (blocks_max, 0, 0, max(1, inodes_max), 0, 0, 0, 0, _QIF_LIMITS)
    quotactl_fd(file, SET_USER_QUOTA, uid, DQBLK.pack(*limits))

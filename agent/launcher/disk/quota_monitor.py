"""Finds the users whose writes fail at their quota, which happens while the disk has room.

Source: Documentation/filesystems/quota.rst and include/uapi/linux/quota.h of Linux.
"""

import errno
import os
import socket
import struct
import sys
import time
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Final

from trimast.agent.launcher.disk.sampler import Floors
from trimast.agent.launcher.messages import Shortage
from trimast.process.disk_quotas import read_quota

WARNINGS_MAX: Final = 1024
"""This is more than the socket holds, so only a steady flood is left for the next reading."""
_NETLINK_GENERIC: Final = 16
_GENL_ID_VFS_DQUOT: Final = 17
"""The fixed number of the protocol's family, and of its multicast group."""
_HEADERS_BYTES: Final = 20
_MESSAGE_BYTES_MAX: Final = 256
_ATTRIBUTE_HEADER: Final = struct.Struct("=HH")
_QUOTA_TYPE, _EXCESS_ID, _WARNING, _DEVICE_MAJOR, _DEVICE_MINOR = range(1, 6)
_USER_QUOTA: Final = 0
_INODES_REFUSED: Final = (1, 2)
_BYTES_REFUSED: Final = (4, 5)


class QuotaMonitor:
    """Receives the kernel's warnings. Since ext4 does not repeat one, the quota is then polled.

    Args:
        suspects: The uids whose warnings an earlier launcher may have missed.
    """

    def __init__(self, suspects: Iterable[int]) -> None:
        self._suspects = set(suspects)
        self._exhausted: dict[int, Shortage] = {}
        self._read_s = 0.0
        """A time of the wall clock, which stamps files."""
        self._socket: socket.socket | None = None
        with suppress(OSError):  # The kernel may have no quotas.
            self._socket = _subscribe()

    def sample(self, file: int, floors: Floors) -> dict[int, Shortage]:
        """Return the shortages by uid on the disk of an open file, since the last reading."""
        since_s = self._read_s
        self._read_s = time.time()
        # A quota that was exhausted at the last reading has stayed so for a while.
        shortages = self._exhausted
        for uid, warning in self._receive_warnings(file):
            if warning in _INODES_REFUSED:
                shortages[uid] = Shortage(since_s, lacks_inodes=True)
            elif warning in _BYTES_REFUSED:
                shortages.setdefault(uid, Shortage(since_s, lacks_inodes=False))
        self._exhausted = {}
        for uid in self._suspects | shortages.keys():
            with suppress(OSError):  # Most file systems have no quotas.
                quota = read_quota(file, uid)
                lacks_inodes = 0 < quota.inodes_max <= quota.used_inodes
                if lacks_inodes or 0 < quota.bytes_max < quota.used_bytes + floors.bytes:
                    self._exhausted[uid] = Shortage(since_s, lacks_inodes)
        self._suspects.clear()
        return self._exhausted | shortages

    def close(self) -> None:
        if self._socket is not None:
            self._socket.close()

    def _receive_warnings(self, file: int) -> Iterator[tuple[int, int]]:
        """Yield the uid and the type of each pending warning about the disk of a file."""
        if self._socket is None:
            return
        for _ in range(WARNINGS_MAX):
            try:
                message, (sender, _groups) = self._socket.recvfrom(_MESSAGE_BYTES_MAX)
            except OSError as error:
                if error.errno == errno.ENOBUFS:  # The warnings before the overflow remain.
                    continue
                return
            if sender != 0:  # Only the kernel has this address.
                continue
            attributes = _parse_attributes(message)
            device = os.makedev(attributes[_DEVICE_MAJOR], attributes[_DEVICE_MINOR])
            if attributes[_QUOTA_TYPE] == _USER_QUOTA and device == os.fstat(file).st_dev:
                yield attributes[_EXCESS_ID], attributes[_WARNING]


def _subscribe() -> socket.socket:
    """Return a socket for the warnings. It gets none in a container with its own network."""
    kind = socket.SOCK_RAW | socket.SOCK_NONBLOCK
    receiver = socket.socket(socket.AF_NETLINK, kind, _NETLINK_GENERIC)
    try:
        receiver.bind((0, 1 << (_GENL_ID_VFS_DQUOT - 1)))
    except OSError:
        receiver.close()
        raise
    return receiver


def _parse_attributes(message: bytes) -> dict[int, int]:
    """Return the attributes of a warning by type. All are integers, so they need no padding."""
    attributes = {}
    offset = _HEADERS_BYTES
    while offset < len(message):
        length, kind = _ATTRIBUTE_HEADER.unpack_from(message, offset)
        payload = message[offset + _ATTRIBUTE_HEADER.size : offset + length]
        attributes[kind] = int.from_bytes(payload, sys.byteorder)
        offset += length
    return attributes

"""Watches the free space of the work directory, and informs the core when there is too little."""

import asyncio
import math
import os
from collections.abc import Callable
from pathlib import Path
from typing import Final

import structlog
from prometheus_client import CollectorRegistry, Gauge

from trimast.agent.core.events import DiskSpaceChanged
from trimast.agent.sandbox.contents import Size
from trimast.model.units import MIB, format_mib
from trimast.process.clock import monotonic_ms
from trimast.process.mounts import find_mount

log = structlog.get_logger()

CHECK_INTERVAL_S: Final = 1.0
STABLE_MS: Final = 30_000
FREE_INODES_MIN: Final = 1_000
"""Free inodes: a disk can run out of them while it still has free bytes."""
UNLIMITED: Final = 2**62
FLOORS_PER_RESERVE: Final = 64
XFS_UNUSABLE: Final = Size(4 * MIB, 0)
"""XFS reserves this much at a time for a large write, and refuses that write if less is left."""


def find_reserve(reserve_bytes: int) -> Size:
    """Return the room below which an agent with this `disk_reserve_bytes` accepts no tasks."""
    return Size(reserve_bytes, FREE_INODES_MIN if reserve_bytes else 0)


def find_floor(path: Path, reserve: Size) -> Size:
    """Return the free space below which writes are assumed to fail, or 0 without a reserve."""
    floor = Size(*(amount // FLOORS_PER_RESERVE for amount in reserve))
    mount = find_mount(path)
    if reserve.bytes and mount is not None and mount.kind == "xfs":
        return floor.plus(XFS_UNUSABLE)
    return floor


def read_disk(path: Path) -> tuple[Size, Size]:
    """Return the free space and the size of the disk of a directory."""
    try:
        disk = os.statvfs(path)
    except OSError as error:
        log.warning("disk_not_measured", path=str(path), error=str(error))
        return Size(UNLIMITED, UNLIMITED), Size(UNLIMITED, UNLIMITED)
    # A file system without a fixed number of inodes reports a total of 0.
    free_files = disk.f_favail if disk.f_files else UNLIMITED
    free = Size(disk.f_bavail * disk.f_frsize, free_files)
    return free, Size(disk.f_blocks * disk.f_frsize, disk.f_files or UNLIMITED)


class DiskSpaceMonitor:
    """A monitor of the free space in the work directory.

    Args:
        reserve_bytes: A shortage begins with less free space than this. It ends at twice as much,
            or once this much has been free for `STABLE_MS`.
        on_change: Called when a shortage begins or ends.
    """

    def __init__(
        self,
        path: Path,
        *,
        reserve_bytes: int,
        on_change: Callable[[DiskSpaceChanged], None],
        registry: CollectorRegistry,
    ) -> None:
        self._path = path
        self._reserve_bytes = reserve_bytes
        self._on_change = on_change
        self._is_short = False
        self._below_reserve_ms = 0
        self._free = Gauge(
            "trimast_agent_disk_free_bytes",
            "Free space on the disk of the work directory.",
            registry=registry,
        )
        self._free_inodes = Gauge(
            "trimast_agent_disk_free_inodes",
            "Files that can still be created in the work directory; +Inf if there is no limit.",
            registry=registry,
        )
        self._full = Gauge(
            "trimast_agent_disk_full",
            "1 while the disk of the work directory lacks the space or the inodes for new tasks.",
            registry=registry,
        )

    def is_short(self) -> bool:
        """Check the free space, and return whether there is a shortage."""
        self.check()
        return self._is_short

    def check(self) -> None:
        """Check the free space. Called periodically and before every launch."""
        try:
            disk = os.statvfs(self._path)
        except OSError as error:
            log.error("disk_space_unknown", path=str(self._path), error=str(error))
            return
        free_bytes = disk.f_bavail * disk.f_frsize
        free_inodes = disk.f_favail if disk.f_files else math.inf
        self._free.set(free_bytes)
        self._free_inodes.set(free_inodes)
        if not self._reserve_bytes:
            # The agent keeps accepting tasks, but operators must still learn of a full disk.
            self._full.set(free_bytes < MIB or free_inodes == 0)
            return
        factor = 1
        if free_inodes < FREE_INODES_MIN or free_bytes < self._reserve_bytes:
            self._below_reserve_ms = monotonic_ms()
        # The margin keeps the state from flapping. It expires, since nothing may be left to delete.
        if self._is_short and monotonic_ms() - self._below_reserve_ms < STABLE_MS:
            factor *= 2
        lacks_files = free_inodes < factor * FREE_INODES_MIN
        is_short = lacks_files or free_bytes < factor * self._reserve_bytes
        self._full.set(is_short)
        if is_short != self._is_short:
            self._is_short = is_short
            self._notify(free_bytes, free_files=disk.f_favail if lacks_files else None)

    async def run_checks(self) -> None:
        while True:
            self.check()
            await asyncio.sleep(CHECK_INTERVAL_S)

    def _notify(self, free_bytes: int, free_files: int | None) -> None:
        if not self._is_short:
            log.info("disk_space_recovered", path=str(self._path), free_bytes=free_bytes)
            self._on_change(DiskSpaceChanged(""))
            return
        if free_files is not None:
            shortage = (
                f"its disk has room for only {free_files} more files;"
                f" {FREE_INODES_MIN} are reserved"
            )
        else:
            shortage = (
                f"its disk is nearly full ({format_mib(free_bytes)} are free,"
                f" {format_mib(self._reserve_bytes)} are reserved)"
            )
        log.error(
            "disk_space_low",
            path=str(self._path),
            reason=shortage,
            remedy="free some space there, or lower --disk-reserve-bytes",
        )
        self._on_change(DiskSpaceChanged(shortage))

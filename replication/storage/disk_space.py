"""Monitors the free disk space, so that the log stops growing before the disk is full."""

import asyncio
import math
import os
from collections.abc import Callable
from pathlib import Path
from typing import Final

import structlog

from trimast.process.fair_threads import FairThreads
from trimast.process.fatal import start_critical_task
from trimast.replication.observer import LogObserver

log = structlog.get_logger(__name__)

_INTERVAL_S: Final = 1.0
_RESERVE_INODES: Final = 100
"""New log segments and snapshots need inodes, which can run out before the bytes do."""


class DiskSpaceMonitor:
    """Monitors the free space of a data directory.

    Args:
        reserve_bytes: The disk is short of space from this threshold until twice as much is free.
        on_change: Called with whether the disk is short of space.
    """

    def __init__(
        self,
        path: Path,
        *,
        reserve_bytes: int,
        observer: LogObserver,
        on_change: Callable[[bool], None],
    ) -> None:
        self._path = path
        self._reserve_bytes = reserve_bytes
        self._observer = observer
        self._on_change = on_change
        self._is_short = False
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Measure once now, so that a full disk is known before the first election."""
        self._on_measured(os.statvfs(self._path))
        self._task = start_critical_task(self._poll())

    def stop(self) -> None:
        if self._task is not None:
            self._task.cancel()

    def update(self, free_bytes: int, free_inodes: float = math.inf) -> None:
        """Decide whether the disk is short of space, and report a change."""
        self._observer.disk_space_seen(free_bytes, free_inodes)
        # Hysteresis: the state must not flap around the reserve.
        factor = 2 if self._is_short else 1
        lacks_inodes = self._reserve_bytes > 0 and free_inodes < factor * _RESERVE_INODES
        is_short = lacks_inodes or free_bytes < factor * self._reserve_bytes
        if is_short == self._is_short:
            return
        self._is_short = is_short
        if is_short:
            log.error(
                "disk_space_low",
                path=str(self._path),
                free_bytes=free_bytes,
                needed_bytes=2 * self._reserve_bytes,
                lacks_inodes=lacks_inodes,
                hint="free space on this file system, or enlarge it; until then this replica adds "
                "nothing to its log, and another one leads",
            )
        else:
            log.info("disk_space_recovered", path=str(self._path), free_bytes=free_bytes)
        self._on_change(is_short)

    async def _poll(self) -> None:
        # Even this call hangs if the server of a network file system does.
        thread = FairThreads("raft-disk-space")
        while True:
            await asyncio.sleep(_INTERVAL_S)
            try:
                usage = await thread.run(os.statvfs, self._path)
            except OSError as error:
                log.error("disk_space_unknown", error=str(error))
            else:
                self._on_measured(usage)

    def _on_measured(self, usage: os.statvfs_result) -> None:
        free_inodes = usage.f_favail if usage.f_files else math.inf
        self.update(usage.f_bavail * usage.f_frsize, free_inodes)

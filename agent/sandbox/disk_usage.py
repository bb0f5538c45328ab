"""Measures the directories of users, and defines the disk limit of each task."""

import asyncio
import math
from collections.abc import Callable
from pathlib import Path
from typing import Final

import structlog
from msgspec import Struct

from trimast.agent.core.tasks.task import Phase, Task
from trimast.agent.sandbox.contents import UNMEASURABLE_BYTES, Size
from trimast.agent.sandbox.file_set import FileSet
from trimast.model.resource_syntax import resources_from_text
from trimast.model.units import MIB, STAT_BLOCK_BYTES
from trimast.process.clock import monotonic_ms
from trimast.process.tree_walk import TreeTooLarge, skip_forbidden, walk_tree

log = structlog.get_logger()


class DiskLimits(Struct, frozen=True):
    """The disk limits of tasks.

    Attributes:
        has_quota: Tasks may use no more than they requested.
        usual_bytes: The limit for all other tasks, even if they requested less; 0 for no limit.
    """

    has_quota: bool
    usual_bytes: int

    def of(self, task: Task) -> int | None:
        """Return a task's limit in bytes, or None if it has none or is already being killed."""
        if task.phase is not Phase.RUNNING or task.over_disk is not None:
            return None
        return self.granted_to(task)

    def granted_to(self, task: Task) -> int | None:
        """Return a task's limit in bytes in any phase, or None if it has none."""
        if not (self.has_quota or self.usual_bytes):
            return None
        requested_bytes = find_requested_bytes(task)
        if requested_bytes and self.has_quota:
            return requested_bytes
        if not self.usual_bytes:
            return None
        return max(requested_bytes, self.usual_bytes)


def find_requested_bytes(task: Task) -> int:
    """Return the `disk` that a task has requested, or 0."""
    milli_mib = resources_from_text(task.metadata.resources).scalar_milli("disk")
    return milli_mib * MIB // 1000


def measure_tree(root: Path, is_wanted: Callable[[], bool] = lambda: True) -> Size:
    """Return the size of all that is in a directory. Holes take no space, nor do further links.

    Args:
        is_wanted: Once it returns False, the walk ends with the size so far.

    Raises OSError, which is a `TreeTooLarge` if the user has made the tree unmeasurable.
    """
    blocks = 0
    files = 0
    linked = FileSet()
    for entry in walk_tree(root, on_error=skip_forbidden):
        if not is_wanted():
            break
        info = entry.info
        has_links = info.st_nlink > 1 and not entry.is_directory
        if not has_links or linked.add(f"{info.st_dev}/{info.st_ino}"):
            blocks += info.st_blocks
            files += 1
    return Size(blocks * STAT_BLOCK_BYTES, files)


LOAD_MAX: Final = 20
INTERVAL_MS_MIN: Final = 1_000
CACHED_MAX: Final = 100


class SandboxSizes:
    def __init__(self) -> None:
        self._bytes: dict[Path, int | None] = {}
        self._due_ms: dict[Path, float] = {}

    async def of(self, sandbox: Path) -> int | None:
        """Return the last measured size of a sandbox in bytes, or None if it cannot be measured.

        Measuring a million files takes seconds, during which callers get the previous size.
        """
        began_ms = monotonic_ms()
        if began_ms >= self._due_ms.get(sandbox, 0):
            if len(self._due_ms) >= CACHED_MAX:
                self._bytes.clear()
                self._due_ms.clear()
            self._due_ms[sandbox] = math.inf
            self._bytes[sandbox] = await asyncio.to_thread(_measure, sandbox)
            took_ms = monotonic_ms() - began_ms
            self._due_ms[sandbox] = monotonic_ms() + max(INTERVAL_MS_MIN, LOAD_MAX * took_ms)
        return self._bytes.get(sandbox)


def _measure(sandbox: Path) -> int | None:
    try:
        return measure_tree(sandbox).bytes
    except TreeTooLarge:
        return UNMEASURABLE_BYTES
    except OSError as error:
        log.warning("sandbox_not_measured", path=str(sandbox), error=str(error))
        return None

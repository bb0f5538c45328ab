"""Measures sandboxes, and compares their size with the disk that each task requested."""

import asyncio
import math
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Final

import structlog
from prometheus_client import CollectorRegistry, Counter

from trimast.agent.core.events import DiskExceeded
from trimast.agent.core.state import AgentState
from trimast.agent.core.tasks.task import OverDisk, Phase, Task
from trimast.agent.sandbox.contents import UNMEASURABLE_BYTES
from trimast.agent.sandbox.file_set import FileSet
from trimast.agent.sandbox.sandboxes import Sandboxes, owner_of
from trimast.auth.principal import current_user, working_for
from trimast.model.ids import LaunchId
from trimast.model.resource_syntax import resources_from_text
from trimast.model.units import MIB
from trimast.process.clock import monotonic_ms
from trimast.process.fair_threads import FairThreads
from trimast.process.tree_walk import TreeTooLarge, skip_forbidden, walk_tree

log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class DiskLimits:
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
        milli_mib = resources_from_text(task.metadata.resources).scalar_milli("disk")
        requested_bytes = milli_mib * MIB // 1000
        if requested_bytes and self.has_quota:
            return requested_bytes
        if not self.usual_bytes:
            return None
        return max(requested_bytes, self.usual_bytes)


FindWritable = Callable[[LaunchId], Awaitable[tuple[Path, ...]]]
"""Returns the directories besides its sandbox that count toward the disk of a task."""


class DiskWatch:
    def __init__(
        self,
        state: AgentState,
        sandboxes: Sandboxes,
        on_exceeded: Callable[[DiskExceeded], None],
        *,
        limits: DiskLimits,
        every_ms: int,
        registry: CollectorRegistry,
        find_writable: FindWritable | None = None,
    ) -> None:
        self._find_writable = find_writable
        self._state = state
        self._sandboxes = sandboxes
        self._on_exceeded = on_exceeded
        self._limits = limits
        self._every_s = every_ms / 1000
        self._threads = FairThreads("disk", 2, current_user=current_user)
        self._users_in_progress: set[str] = set()
        self._exceeded = Counter(
            "trimast_agent_disk_quota_exceeded_total",
            "Tasks killed because their sandbox exceeded its disk limit.",
            registry=registry,
        )

    async def keep_watching(self) -> None:
        """Check the sandboxes periodically, until cancelled."""
        async with asyncio.TaskGroup() as checks:
            while True:
                await asyncio.sleep(self._every_s)
                await self.start_checks(checks)

    async def start_checks(self, checks: asyncio.TaskGroup) -> None:
        """Start to measure the sandboxes of each user whose previous check has finished."""
        live = self._sandboxes.live()
        limited: dict[Path, Task] = {}
        for task in self._state.tasks.values():
            sandbox = live.get((task.key, task.fence))
            if sandbox is not None and self._limits.of(task) is not None:
                limited[sandbox] = task
        by_owner = await self._threads.run(_group_by_owner, limited)
        for user in by_owner.keys() - self._users_in_progress:
            self._users_in_progress.add(user)
            checks.create_task(self._check(user, by_owner[user]))

    async def _check(self, user: str, tasks: dict[Path, Task]) -> None:
        for sandbox, task in tasks.items():
            limit_bytes = self._limits.of(task)
            if limit_bytes is None:
                continue  # The task has ended in the meantime.
            directories = [sandbox]
            if self._find_writable is not None:
                directories += await self._find_writable(LaunchId(task.key, task.fence))
            used_bytes = 0
            with working_for(user):
                for directory in directories:
                    measured_bytes = await self._threads.run(_measure, directory)
                    used_bytes += measured_bytes or 0
            if used_bytes > limit_bytes:
                self._exceeded.inc()
                over = OverDisk(used_bytes, limit_bytes)
                self._on_exceeded(DiskExceeded(task.key, task.fence, over))
        self._users_in_progress.remove(user)


def _group_by_owner(tasks: dict[Path, Task]) -> dict[str, dict[Path, Task]]:
    """Read the owners from disk, because `Task.owner` does not survive a restart."""
    groups: dict[str, dict[Path, Task]] = {}
    for sandbox, task in tasks.items():
        groups.setdefault(owner_of(sandbox), {})[sandbox] = task
    return groups


_BLOCK_BYTES: Final = 512


def bytes_used(sandbox: Path) -> int:
    """Return the disk space of a sandbox. Holes and additional hard links do not count.

    Raises OSError, which is a `TreeTooLarge` if the user has made the sandbox unmeasurable.
    """
    blocks = 0
    linked = FileSet()
    for entry in walk_tree(sandbox, on_error=skip_forbidden):
        info = entry.info
        has_links = info.st_nlink > 1 and not entry.is_directory
        if not has_links or linked.add(f"{info.st_dev}/{info.st_ino}"):
            blocks += info.st_blocks
    return blocks * _BLOCK_BYTES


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
        return bytes_used(sandbox)
    except TreeTooLarge:
        return UNMEASURABLE_BYTES
    except OSError as error:
        log.warning("sandbox_not_measured", path=str(sandbox), error=str(error))
        return None

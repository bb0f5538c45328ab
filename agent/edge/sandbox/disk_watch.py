"""Periodically checks the sandboxes of running tasks against their disk limits."""

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Final

import structlog
from prometheus_client import CollectorRegistry, Counter

from agent.edge.sandbox.disk_use import bytes_used
from agent.edge.sandbox.sandboxes import Sandboxes
from agent.events import DiskExceeded
from agent.held.task import OverDisk, Phase, Task
from agent.state import AgentState
from trimast.model.resources_text import resources_from_text

log = structlog.get_logger()

_MIB: Final = 1024 * 1024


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
        milli_mib = resources_from_text(task.metadata.resources).scalar_milli("disk")
        requested_bytes = milli_mib * _MIB // 1000
        if requested_bytes and self.has_quota:
            return requested_bytes
        return max(requested_bytes, self.usual_bytes) if self.usual_bytes else None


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
    ) -> None:
        self._state = state
        self._sandboxes = sandboxes
        self._on_exceeded = on_exceeded
        self._limits = limits
        self._every_s = every_ms / 1000
        self._pool = ThreadPoolExecutor(1, thread_name_prefix="disk")
        self._exceeded = Counter(
            "trimast_agent_disk_quota_exceeded_total",
            "Tasks killed because their sandbox exceeded its disk limit.",
            registry=registry,
        )

    async def keep_watching(self) -> None:
        """Check the sandboxes periodically, until cancelled."""
        while True:
            await asyncio.sleep(self._every_s)
            await self.check()

    async def check(self) -> None:
        """Measure each sandbox once."""
        loop = asyncio.get_running_loop()
        live = self._sandboxes.live()
        for task in list(self._state.tasks.values()):
            limit_bytes = self._limits.of(task)
            sandbox = live.get((task.key, task.fence))
            if limit_bytes is None or sandbox is None:
                continue
            try:
                used_bytes = await loop.run_in_executor(self._pool, bytes_used, sandbox)
            except OSError as error:
                log.warning("sandbox_not_measured", path=str(sandbox), error=str(error))
                continue
            if used_bytes > limit_bytes:
                self._exceeded.inc()
                over = OverDisk(used_bytes, limit_bytes)
                self._on_exceeded(DiskExceeded(task.key, task.fence, over))

    def close(self) -> None:
        self._pool.shutdown(wait=False, cancel_futures=True)

"""Measures sandboxes on demand, spending at most 5% of the time on each."""

import asyncio
import math
from pathlib import Path
from typing import Final

import structlog

from agent.edge.sandbox.disk_use import bytes_used
from trimast.edge.clock import monotonic_ms

log = structlog.get_logger()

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
    except OSError as error:
        log.warning("sandbox_not_measured", path=str(sandbox), error=str(error))
        return None

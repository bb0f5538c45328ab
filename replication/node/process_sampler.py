"""Measures how long the event loop waits before it can run, and whether it can open files."""

import asyncio
import os
import time
from collections.abc import Callable
from random import Random
from typing import Final

from trimast.replication.raft.health_monitor import ProcessSample

INTERVAL_S: Final = (0.05, 0.2)
"""The range of the random interval. A fixed one would fall into step with a cgroup's CPU period."""
_CPU_SHARE_MIN: Final = 0.5
"""A process that gets this share of a core is busy, not starved."""


def estimate_wait_s(*, late_s: float, cpu_time_s: float) -> float:
    """Return the part of a timer's lateness that the work of this process does not explain.

    A leader is always busier than its followers, and its work would move with the leadership. What
    remains is time in which the process was throttled, preempted, swapped out or blocked.
    """
    return max(0.0, late_s - cpu_time_s / _CPU_SHARE_MIN)


def _can_open_files() -> bool:
    try:
        os.close(os.eventfd(0))
    except OSError:
        return False
    return True


class ProcessSampler:
    """Calls `on_sample` several times per second."""

    def __init__(self, on_sample: Callable[[ProcessSample], None], random: Random) -> None:
        self._loop = asyncio.get_running_loop()
        self._on_sample = on_sample
        self._random = random
        self._timer: asyncio.TimerHandle | None = None

    def start(self) -> None:
        due_s = self._loop.time() + self._random.uniform(*INTERVAL_S)
        self._timer = self._loop.call_at(due_s, self._sample, due_s, time.process_time())

    def stop(self) -> None:
        if self._timer is not None:
            self._timer.cancel()

    def _sample(self, due_s: float, cpu_time_before_s: float) -> None:
        late_s = self._loop.time() - due_s
        cpu_time_s = time.process_time() - cpu_time_before_s
        self.start()
        wait_s = estimate_wait_s(late_s=late_s, cpu_time_s=cpu_time_s)
        self._on_sample(
            ProcessSample(late_s=late_s, wait_s=wait_s, can_open_files=_can_open_files())
        )

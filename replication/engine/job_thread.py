"""Runs long jobs in a thread that pauses after each step, so that other work is not delayed."""

import asyncio
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from replication.engine.disk.job_queue import Job

_PAUSE_MIN_S: Final = 0.0001
_PAUSE_MAX_S: Final = 0.005
"""The thread pauses for as long as its last step took, up to this limit.

That frees the GIL and a core half of the time. Without pauses, the event loop would wait up to 5 ms
for the GIL whenever it wakes.
"""


def pause_after(took_s: float) -> float:
    return min(max(took_s, _PAUSE_MIN_S), _PAUSE_MAX_S)


class JobThread:
    """Runs long jobs separately from the log's thread, which must not wait for a snapshot."""

    def __init__(self, name: str, on_end: Callable[[Job, Exception | None], None]) -> None:
        self._loop = asyncio.get_running_loop()
        self._thread = ThreadPoolExecutor(1, name)
        self._on_end = on_end
        self._job: asyncio.Future[None] | None = None
        self._is_stopping = False

    @property
    def is_busy(self) -> bool:
        return self._job is not None

    def start(self, job: Job) -> None:
        """Start a job. Only one job may run at a time."""
        self._job = self._loop.run_in_executor(self._thread, self._do_steps, job)
        self._job.add_done_callback(lambda done: self._on_job_done(job, done))

    async def stop(self) -> None:
        """Abort the current job after its current step, without calling `on_end`."""
        self._is_stopping = True
        if self._job is not None:
            await asyncio.wait([self._job])
        self._thread.shutdown()

    def _do_steps(self, job: Job) -> None:
        began_s = time.perf_counter()
        for _ in job.steps:
            if self._is_stopping:
                return
            time.sleep(pause_after(time.perf_counter() - began_s))
            began_s = time.perf_counter()

    def _on_job_done(self, job: Job, done: "asyncio.Future[None]") -> None:
        self._job = None
        error = done.exception()
        assert error is None or isinstance(error, Exception)
        if not self._is_stopping:
            self._on_end(job, error)

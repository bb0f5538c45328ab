"""Worker threads that sync the log and run long file operations."""

import asyncio
import os
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from queue import SimpleQueue
from typing import Final

from trimast.replication.node.engine import Engine
from trimast.replication.storage.job_queue import Job
from trimast.replication.storage.wal_segments import Flush
from trimast.replication.transport.send_queue import SendQueue

_MARKER_AFTER_S: Final = 0.02
"""The delay between a flush and its sync marker, which lets recovery tell corruption from a torn
write.

The marker is written in the thread, since even an unsynced write can take seconds on a busy file
system.
"""


class Flusher:
    """Runs the engine's flushes.

    Args:
        after_flush: Called after a flush in the thread.
        on_failure: Called when a write or sync has failed, which leaves the disk's contents
            unknown.
    """

    def __init__(
        self,
        replica_id: str,
        *,
        engine: Engine,
        send_queue: SendQueue,
        after_flush: Callable[[], None],
        on_failure: Callable[[Exception], None],
    ) -> None:
        self._loop = asyncio.get_running_loop()
        self._engine = engine
        self._send_queue = send_queue
        self._after_flush = after_flush
        self._on_failure = on_failure
        self._thread = DiskThread(f"raft-disk-{replica_id}", self._on_flush_done)
        self._marker_timer: asyncio.TimerHandle | None = None

    def start(self) -> None:
        """Write pending entries unless a flush is in progress, and send pending messages."""
        flush = self._engine.take_flush()
        if flush is not None:
            self._thread.start(flush)
        # These messages do not depend on the sync, so they are sent in parallel with it.
        self._send_queue.send_all()

    def stall(self, duration_s: float) -> None:
        self._thread.stalled_until_s = time.monotonic() + duration_s

    def cancel(self) -> None:
        if self._marker_timer is not None:
            self._marker_timer.cancel()
            self._marker_timer = None

    async def stop(self) -> None:
        """Stop after the current flush has finished."""
        self.cancel()
        await self._thread.stop()

    def _on_flush_done(self, flush: Flush, result: float | Exception) -> None:
        if isinstance(result, Exception):
            self._on_failure(result)
        elif flush.is_marker:
            self._engine.marker_written()
            self.start()
        else:
            self._flushed(flush, result)
            self._after_flush()

    def _flushed(self, flush: Flush, duration_s: float) -> None:
        self._engine.flushed(flush, duration_s)
        self._send_queue.send_all()
        if self._marker_timer is None:
            self._marker_timer = self._loop.call_later(_MARKER_AFTER_S, self._write_marker)

    def _write_marker(self) -> None:
        self._marker_timer = None
        marker = self._engine.take_marker()
        if marker is not None:
            self._thread.start(marker)


class DiskThread:
    """Writes and syncs the log in a dedicated thread, with low latency.

    Every commit waits for this thread. An executor and a future would cost three event loop
    iterations and several locks. Instead, a queue carries requests to the thread, and an eventfd
    wakes the loop.

    Attributes:
        stalled_until_s: The monotonic time until which a drill makes flushes hang.
    """

    def __init__(self, name: str, on_end: Callable[[Flush, float | Exception], None]) -> None:
        """Start the thread.

        Args:
            on_end: Called on the event loop with the flush, and its duration in seconds or its
                error.
        """
        self._loop = asyncio.get_running_loop()
        self._on_end = on_end
        self._requests: Final[SimpleQueue[Flush | None]] = SimpleQueue()
        self._done: Final[SimpleQueue[tuple[Flush, float | Exception]]] = SimpleQueue()
        self._wake_up = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
        self._loop.add_reader(self._wake_up, self._collect)
        self.stalled_until_s = 0.0
        self._stopping = threading.Event()
        self._idle = asyncio.Event()
        self._idle.set()
        self._thread = threading.Thread(target=self._work, name=name, daemon=True)
        self._thread.start()

    def start(self, flush: Flush) -> None:
        """Start a flush. Only one flush may run at a time."""
        self._idle.clear()
        self._requests.put(flush)

    async def stop(self) -> None:
        """Stop the thread, after the current flush has finished and `on_end` was called."""
        self._stopping.set()
        await self._idle.wait()
        self._requests.put(None)
        self._thread.join()
        self._loop.remove_reader(self._wake_up)
        os.close(self._wake_up)

    def _work(self) -> None:
        while (flush := self._requests.get()) is not None:
            try:
                result: float | Exception = self._perform(flush)
            except Exception as error:
                result = error
            self._done.put((flush, result))
            os.eventfd_write(self._wake_up, 1)

    def _perform(self, flush: Flush) -> float:
        """Write and sync, and return the duration in seconds. Raises `OSError` on failure."""
        began_s = time.monotonic()
        if began_s < self.stalled_until_s:
            self._stopping.wait(self.stalled_until_s - began_s)
        flush.perform()
        return time.monotonic() - began_s

    def _collect(self) -> None:
        os.eventfd_read(self._wake_up)
        flush, result = self._done.get_nowait()
        self._idle.set()
        self._on_end(flush, result)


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

    def _on_job_done(self, job: Job, done: asyncio.Future[None]) -> None:
        self._job = None
        error = done.exception()
        assert error is None or isinstance(error, Exception)
        if not self._is_stopping:
            self._on_end(job, error)

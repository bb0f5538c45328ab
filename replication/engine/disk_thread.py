"""Writes and syncs the log in a dedicated thread, with low latency.

Every commit waits for this thread. An executor and a future would cost three event loop iterations
and several locks. Instead, a queue carries requests to the thread, and an eventfd wakes the loop.
"""

import asyncio
import os
import threading
import time
from collections.abc import Callable
from queue import SimpleQueue
from typing import Final

from replication.engine.disk.wal_flush import Flush


def perform_flush(flush: Flush) -> float:
    """Write and sync, and return the duration in seconds. Raises `OSError` on failure."""
    began_s = time.monotonic()
    flush.perform()
    return time.monotonic() - began_s


class DiskThread:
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
        await self._idle.wait()
        self._requests.put(None)
        self._thread.join()
        self._loop.remove_reader(self._wake_up)
        os.close(self._wake_up)

    def _work(self) -> None:
        while (flush := self._requests.get()) is not None:
            try:
                result: float | Exception = perform_flush(flush)
            except Exception as error:
                result = error
            self._done.put((flush, result))
            os.eventfd_write(self._wake_up, 1)

    def _collect(self) -> None:
        os.eventfd_read(self._wake_up)
        flush, result = self._done.get_nowait()
        self._idle.set()
        self._on_end(flush, result)

"""Writes lines from a thread, so that a hung disk or a full pipe never blocks an event loop."""

import atexit
import time
from collections import deque
from collections.abc import Callable, Sequence
from threading import Condition, RLock, Thread
from typing import Final

EXIT_TIMEOUT_S: Final = 1.0
"""How long a process that exits waits for its last lines to be written."""
BATCH_INTERVAL_S: Final = 0.05
"""The time between two batches under sustained load. Waking the thread costs more than a line."""
BURST_BATCHES: Final = 100
"""How many batches are written without a pause after a quiet time."""

_writers: Final[list[BackgroundWriter]] = []


class BackgroundWriter:
    """A bounded queue of lines, with a thread that writes them in order until the process exits.

    A full queue drops its oldest lines, since the last ones explain why a process has exited.
    `logging.handlers.QueueListener` can neither do that nor limit the time of a flush.

    Args:
        name: The name of the thread.
        write: Called in the thread with a batch of lines, and the number of lines that were dropped
            right before the batch. If it raises an exception, the batch counts as dropped.
        bytes_max: The capacity of the queue.

    Attributes:
        dropped_total: The number of lines that were dropped since the start.
    """

    def __init__(
        self, name: str, write: Callable[[Sequence[bytes], int], None], *, bytes_max: int
    ) -> None:
        self.dropped_total = 0
        self._write = write
        self._bytes_max = bytes_max
        lock = RLock()  # It is never held during I/O.
        self._changed = Condition(lock)
        self._flush_requested = Condition(lock)
        self._flush_target = 0
        self._queue: deque[bytes] = deque()
        self._queued_bytes = 0
        self._appended_total = 0
        self._finished_total = 0
        self._reported_drops = 0
        Thread(target=self._run, name=name, daemon=True).start()
        _writers.append(self)

    def append(self, line: bytes) -> None:
        """Queue a line without blocking. Any thread may call this."""
        with self._changed:
            while self._queue and self._queued_bytes + len(line) > self._bytes_max:
                self._queued_bytes -= len(self._queue.popleft())
                self.dropped_total += 1
            self._queue.append(line)
            self._queued_bytes += len(line)
            self._appended_total += 1
            self._changed.notify_all()

    def flush(self, timeout_s: float | None) -> bool:
        """Block until all earlier lines are written or dropped. Return False after the timeout."""
        with self._changed:
            target = self._appended_total
            self._flush_target = target
            self._flush_requested.notify()
            return self._changed.wait_for(lambda: self._finished_total >= target, timeout_s)

    def _run(self) -> None:
        due_s = 0.0
        while True:
            self._write_next_batch()
            now_s = time.monotonic()
            # This is a token bucket, in which `now_s - due_s` is the credit.
            due_s = max(due_s, now_s - BURST_BATCHES * BATCH_INTERVAL_S) + BATCH_INTERVAL_S
            with self._flush_requested:
                if self._flush_requested.wait_for(self._is_flush_waiting, due_s - now_s):
                    due_s = min(due_s, now_s)

    def _is_flush_waiting(self) -> bool:
        return self._finished_total < self._flush_target

    def _write_next_batch(self) -> None:
        with self._changed:
            self._changed.wait_for(lambda: self._queue)
            batch = self._queue
            self._queue = deque()
            self._queued_bytes = 0
            batch_end = self._appended_total
            drops = self.dropped_total - self._reported_drops
        try:
            self._write(batch, drops)
        except Exception:  # The thread must survive, and logging may be what has failed.
            with self._changed:
                self.dropped_total += len(batch)
        else:
            self._reported_drops += drops
        with self._changed:
            self._finished_total = batch_end
            self._changed.notify_all()


@atexit.register
def flush_writers() -> None:
    """Wait for all writers, for at most EXIT_TIMEOUT_S. Call this before `os._exit` or `exec`."""
    deadline_s = time.monotonic() + EXIT_TIMEOUT_S
    for writer in _writers:
        writer.flush(deadline_s - time.monotonic())


def count_dropped_lines() -> int:
    """Return the number of lines that all writers of this process have dropped."""
    return sum(writer.dropped_total for writer in _writers)

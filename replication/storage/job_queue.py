"""Queues long file operations, which a thread runs one at a time."""

from collections import deque
from collections.abc import Callable, Iterator

from msgspec import Struct


class Job(Struct, frozen=True, eq=False):
    """A file operation that would block the event loop for too long.

    Attributes:
        steps: Performs the work when iterated, possibly in a thread that pauses after each step.
        done: Called on the event loop after the last step.
        failed: Called on the event loop if a step raised. It may raise to stop the replica.
    """

    name: str
    steps: Iterator[object]
    done: Callable[[], None]
    failed: Callable[[Exception], None]


class JobQueue:
    def __init__(self) -> None:
        self._waiting: deque[Job] = deque()
        self._is_busy = False

    def add(self, job: Job) -> None:
        self._waiting.append(job)

    def take(self) -> Job | None:
        """Return the next job, or None if the queue is empty or a job is running."""
        if self._is_busy or not self._waiting:
            return None
        self._is_busy = True
        return self._waiting.popleft()

    def finish(self, job: Job, error: Exception | None) -> None:
        self._is_busy = False
        if error is None:
            job.done()
        else:
            job.failed(error)

"""A thread that runs one job at a time while the caller waits.

The kernel keeps some state for each thread, such as its cgroups in v1. A job can change that
without affecting the caller.
"""

import _thread
from collections.abc import Callable


class WorkerThread:
    def __init__(self) -> None:
        self._job: Callable[[], None]
        self._failure: Exception | None = None
        self._has_job = _thread.allocate_lock()
        self._is_done = _thread.allocate_lock()
        self._has_job.acquire()
        self._is_done.acquire()
        _thread.start_new_thread(self._work, ())

    def run(self, job: Callable[[], None]) -> None:
        """Run a job in the thread and wait for it, re-raising its exception."""
        self._job = job
        self._has_job.release()
        self._is_done.acquire()
        failure, self._failure = self._failure, None
        if failure is not None:
            raise failure

    def _work(self) -> None:
        while True:
            self._has_job.acquire()
            try:
                self._job()
            except Exception as error:
                self._failure = error
            self._is_done.release()

"""Lets joblib, and what is built on it, such as scikit-learn, use the cluster.

import trimast.jobs.joblib

with joblib.parallel_backend("trimast", cpus=2):
    grid.fit(x, y)
"""

from collections.abc import Callable
from concurrent.futures import Future
from typing import Any

from joblib import register_parallel_backend
from joblib._parallel_backends import ParallelBackendBase

from trimast.jobs.calls.executor import Executor
from trimast.jobs.connections import connect


class TrimastBackend(ParallelBackendBase):  # type: ignore[misc]
    """A joblib backend that runs calls on the cluster.

    Args:
        options: see `trimast.jobs.map`.
    """

    supports_retrieve_callback = True

    def __init__(self, nesting_level: int | None = None, **options: Any) -> None:
        super().__init__(nesting_level=nesting_level)
        self._options = options
        self._executor = Executor(**options)

    def configure(self, n_jobs: int = 1, parallel: Any = None, **options: Any) -> int:
        # Dispatch all calls at once, so that they become one job with many calls per process.
        parallel.pre_dispatch = "all"
        workers: int = super().configure(n_jobs, parallel, **options)
        return workers

    def effective_n_jobs(self, n_jobs: int | None) -> int:
        """Return `n_jobs` if it is positive, or else the number of workers that fit the cluster."""
        if n_jobs is not None and n_jobs > 0:
            return n_jobs
        cpus = connect(self._options.get("masters", ())).cpus()
        return max(1, int(cpus / self._options.get("cpus", 1)))

    def submit(
        self, func: Callable[[], Any], callback: "Callable[[Future[Any]], None] | None" = None
    ) -> "Future[Any]":
        future = self._executor.submit(func)
        if callback is not None:
            future.add_done_callback(callback)
        return future

    def retrieve_result_callback(self, out: "Future[Any]") -> Any:
        return out.result()

    def abort_everything(self, ensure_ready: bool = True) -> None:
        self._executor.shutdown(wait=False, cancel_futures=True)
        if ensure_ready:
            self._executor = Executor(**self._options)


register_parallel_backend("trimast", TrimastBackend)

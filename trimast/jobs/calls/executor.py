"""An Executor for programs that use `concurrent.futures`."""

import concurrent.futures
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future
from functools import partial
from typing import Any, Final, ParamSpec, TypeVar

from trimast.jobs.calls.parallel_map import completed

GATHER_S: Final = 0.05
"""Calls that are submitted within this time become one job."""
_Params = ParamSpec("_Params")
_Result = TypeVar("_Result")
_Waiting = tuple["Future[Any]", Callable[[], Any]]


class Executor(concurrent.futures.Executor):
    """Calls functions on the cluster.

        with Executor(cpus=2) as executor:
            print(list(executor.map(simulate, range(100))))

    Args:
        options: see `trimast.jobs.map`.
    """

    def __init__(self, **options: Any) -> None:
        self._options = {"progress": False, **options}
        self._changed = threading.Condition()
        self._waiting: list[_Waiting] = []
        self._batches: list[threading.Thread] = []
        self._is_shut_down = False

    def submit(
        self, fn: Callable[_Params, _Result], /, *args: _Params.args, **kwargs: _Params.kwargs
    ) -> "Future[_Result]":
        future: Future[_Result] = Future()
        with self._changed:
            if self._is_shut_down:
                raise RuntimeError("cannot schedule new futures after shutdown")
            self._waiting.append((future, partial(fn, *args, **kwargs)))
            if len(self._waiting) == 1:
                batch = threading.Thread(target=self._run, name="trimast-executor", daemon=True)
                self._batches = [each for each in self._batches if each.is_alive()] + [batch]
                batch.start()
        return future

    def shutdown(self, wait: bool = True, *, cancel_futures: bool = False) -> None:
        with self._changed:
            self._is_shut_down = True
            if cancel_futures:
                for future, _ in self._waiting:
                    future.cancel()
        if wait:
            for batch in self._batches:
                batch.join()

    def _run(self) -> None:
        """Gather calls for a moment, submit them as one job, and resolve their futures."""
        time.sleep(GATHER_S)
        with self._changed:
            waiting, self._waiting = self._waiting, []
        batch = [each for each in waiting if each[0].set_running_or_notify_cancel()]
        left = {index: future for index, (future, _) in enumerate(batch)}
        try:
            for index, call in completed(_call, [call for _, call in batch], **self._options):
                future = left.pop(index)
                try:
                    future.set_result(call.result())
                except Exception as error:
                    future.set_exception(error)
        except Exception as error:  # Deliver it to those who wait for the futures.
            for future in left.values():
                future.set_exception(error)


def _call(function: Callable[[], _Result]) -> _Result:
    return function()

"""Lets jobs that are submitted together select, resolve and upload their common files once."""

from collections.abc import Callable, Hashable, Iterator
from contextlib import AbstractContextManager, contextmanager
from contextvars import ContextVar
from typing import Any, Final

_results: Final = ContextVar[dict[Hashable, Any] | None]("shared_steps", default=None)


@contextmanager
def sharing_steps(results: dict[Hashable, Any]) -> Iterator[None]:
    """Within the block, let `run_once` keep its results in this mapping."""
    token = _results.set(results)
    try:
        yield
    finally:
        _results.reset(token)


def ensure_sharing() -> AbstractContextManager[None]:
    """Within the block, let `run_once` keep its results, also if there is only one job."""
    results = _results.get()
    return sharing_steps({} if results is None else results)


def run_once[ResultT](key: Hashable, step: Callable[[], ResultT]) -> ResultT:
    """Run a step, unless it has succeeded for an earlier job of the same submission.

    Args:
        key: The name of the step, and all inputs that may differ between the jobs.
    """
    results = _results.get()
    if results is None:
        return step()
    if key not in results:
        results[key] = step()
    result: ResultT = results[key]
    return result

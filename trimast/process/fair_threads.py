"""A thread pool in which each user has a share."""

import asyncio
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from functools import partial
from typing import ParamSpec, TypeVar

from trimast.process.fair_slots import FairSlots

P = ParamSpec("P")
T = TypeVar("T")


class FairThreads(ThreadPoolExecutor):
    """A default executor for an event loop, which covers `asyncio.to_thread` and name lookups.

    A call counts until its thread is free again, even if its caller was cancelled long before.

    Args:
        current_user: Returns the user for whom the calling asyncio task works.
    """

    def __init__(self, threads_max: int, current_user: Callable[[], str]) -> None:
        super().__init__(threads_max, thread_name_prefix="asyncio")
        self._slots = FairSlots("threads", threads_max)
        self._current_user = current_user
        self._calls: set[asyncio.Task[None]] = set()

    def submit(self, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        """Schedule a call. Only the thread of the event loop may use this."""
        result = Future[T]()
        work = partial(_complete, result, partial(function, *args, **kwargs))
        call = asyncio.create_task(self._run(self._current_user(), work))
        self._calls.add(call)
        call.add_done_callback(self._calls.discard)
        # A future can be cancelled only before its function has started.
        result.add_done_callback(lambda _: result.cancelled() and call.cancel())
        return result

    async def _run(self, user: str, work: Callable[[], None]) -> None:
        async with self._slots.hold(user):
            await asyncio.wrap_future(super().submit(work))


def _complete(result: Future[T], function: Callable[[], T]) -> None:
    if not result.set_running_or_notify_cancel():
        return
    try:
        result.set_result(function())
    except BaseException as error:
        result.set_exception(error)

"""A thread pool in which each user has a share."""

import asyncio
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from contextvars import copy_context
from functools import partial
from typing import Final, ParamSpec, TypeVar

from trimast.process.fair_slots import FairSlots

P = ParamSpec("P")
T = TypeVar("T")

_DEFAULT_THREADS_PER_USER: Final = 16


class FairThreads(ThreadPoolExecutor):
    """Threads for calls that may block for any time. Only the event loop's thread may use them.

    Each component has its own, because a hung disk would soon occupy all threads of
    `asyncio.to_thread`, which also resolve host names. The calls of a user start in order. A call
    counts until its thread is free again, even if its caller was cancelled long before.

    Args:
        count: The threads that one user can occupy. As many again remain for all other users.
        current_user: Returns the user of the calling asyncio task, if the calls serve users.
    """

    def __init__(
        self, name: str, count: int = 1, *, current_user: Callable[[], str] = lambda: ""
    ) -> None:
        super().__init__(2 * count, thread_name_prefix=name)
        # Calls wait here, because the queue of the executor would also keep the cancelled ones.
        self._slots = FairSlots(f"{name} threads", 2 * count)
        self._current_user = current_user
        self._calls: set[asyncio.Task[None]] = set()

    async def run(self, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> T:
        """Call `function` in a thread. Once it has a thread, cancellation does not stop it."""
        user = self._current_user()
        await self._slots.acquire(user)
        # Without the context of its caller, a permission check would see an anonymous user.
        context = copy_context()
        call = super().submit(lambda: context.run(function, *args, **kwargs))
        result = asyncio.wrap_future(call)
        result.add_done_callback(partial(self._on_done, user))
        return await asyncio.shield(result)

    def submit(self, function: Callable[P, T], /, *args: P.args, **kwargs: P.kwargs) -> Future[T]:
        """Schedule a call, and return a future for which other threads can wait too."""
        result = Future[T]()
        work = partial(_complete, result, partial(function, *args, **kwargs))
        call = asyncio.create_task(self.run(work))
        self._calls.add(call)
        call.add_done_callback(self._calls.discard)
        # A future can be cancelled only before its function has started.
        call.add_done_callback(lambda _: result.cancel())
        # A future keeps its callbacks. If one referred to `result`, the cycle would keep each chunk
        # of a large transfer in memory until the next garbage collection.
        result.add_done_callback(lambda future: future.cancelled() and call.cancel())
        return result

    def cancel_submitted(self) -> None:
        """Cancel the calls of `submit` that still wait for a thread."""
        for call in self._calls:
            call.cancel()

    def _on_done(self, user: str, result: asyncio.Future[T]) -> None:
        self._slots.release(user)
        if not result.cancelled():
            result.exception()  # Otherwise asyncio logs an error whose caller was cancelled.


def share_default_threads(current_user: Callable[[], str]) -> None:
    """Give each user a share of the threads for `asyncio.to_thread` and for name lookups."""
    threads = FairThreads("asyncio", _DEFAULT_THREADS_PER_USER, current_user=current_user)
    asyncio.get_running_loop().set_default_executor(threads)


def _complete[T](result: Future[T], function: Callable[[], T]) -> None:
    if not result.set_running_or_notify_cancel():
        return
    try:
        result.set_result(function())
    except BaseException as error:
        result.set_exception(error)

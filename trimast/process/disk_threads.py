"""Runs file operations, which may hang for any time, in threads of their own."""

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextvars import copy_context
from functools import partial
from typing import ParamSpec, TypeVar

from trimast.process.fair_slots import FairSlots

_Arguments = ParamSpec("_Arguments")
_Result = TypeVar("_Result")


class DiskThreads:
    """The threads for the file operations of one component.

    `asyncio.to_thread` has only a few threads, which also resolve host names. A hung disk would
    soon occupy them all.

    Args:
        count: The threads that one user can occupy. As many again remain for all other users.
        current_user: Returns the user of the calling task, if the operations serve users.
    """

    def __init__(
        self, name: str, count: int = 1, *, current_user: Callable[[], str] = lambda: ""
    ) -> None:
        self._executor = ThreadPoolExecutor(2 * count, thread_name_prefix=name)
        # Calls wait here, because the queue of the executor would also keep the cancelled ones.
        self._threads = FairSlots(f"{name} threads", 2 * count)
        self._current_user = current_user

    async def run(
        self,
        operation: Callable[_Arguments, _Result],
        *arguments: _Arguments.args,
        **keywords: _Arguments.kwargs,
    ) -> _Result:
        """Call `operation` in a thread. Once it has a thread, cancellation does not stop it."""
        user = self._current_user()
        await self._threads.acquire(user)
        # Without the context of its caller, a permission check would see an anonymous user.
        call = partial(copy_context().run, operation, *arguments, **keywords)
        result = asyncio.get_running_loop().run_in_executor(self._executor, call)
        result.add_done_callback(partial(self._on_done, user))
        return await asyncio.shield(result)

    def _on_done(self, user: str, result: asyncio.Future[_Result]) -> None:
        self._threads.release(user)
        result.exception()  # Otherwise asyncio logs the error of a call that was cancelled.

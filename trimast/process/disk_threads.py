"""Runs file operations, which may hang for any time, in threads of their own."""

import asyncio
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import ParamSpec, TypeVar

_Arguments = ParamSpec("_Arguments")
_Result = TypeVar("_Result")


class DiskThreads:
    """The threads for the file operations of one component.

    `asyncio.to_thread` has only a few threads, which also resolve host names and parse large
    requests. A hung disk would soon occupy them all.
    """

    def __init__(self, name: str, count: int = 1) -> None:
        self._executor = ThreadPoolExecutor(count, thread_name_prefix=name)
        # Calls wait here, because the queue of the executor would also keep the cancelled ones.
        self._idle_threads = asyncio.Semaphore(count)

    async def run(
        self,
        operation: Callable[_Arguments, _Result],
        *arguments: _Arguments.args,
        **keywords: _Arguments.kwargs,
    ) -> _Result:
        """Call `operation` in a thread. Once it has a thread, cancellation does not stop it."""
        await self._idle_threads.acquire()
        call = partial(operation, *arguments, **keywords)
        result = asyncio.get_running_loop().run_in_executor(self._executor, call)
        result.add_done_callback(self._on_done)
        return await asyncio.shield(result)

    def _on_done(self, result: asyncio.Future[_Result]) -> None:
        self._idle_threads.release()
        result.exception()  # Otherwise asyncio logs the error of a call that was cancelled.

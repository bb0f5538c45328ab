"""Lets concurrent callers with the same key share one call, like `singleflight` in Go."""

import asyncio
from collections.abc import Callable, Coroutine, Hashable
from typing import Any

from msgspec import Struct

from trimast.process.background_tasks import BackgroundTasks


class _Call[T](Struct):
    task: asyncio.Task[T]
    waiters: int = 0


class SharedCalls[T]:
    """The calls in progress. A call is shared until its last caller has the outcome.

    Args:
        cancels_abandoned: Cancel a call when all of its callers are cancelled. Otherwise the call
            continues, and a caller that retries joins it again.
    """

    def __init__(self, *, cancels_abandoned: bool = True) -> None:
        self._cancels_abandoned = cancels_abandoned
        self._calls: dict[Hashable, _Call[T]] = {}
        self._tasks = BackgroundTasks()

    def __contains__(self, key: Hashable) -> bool:
        return key in self._calls

    def __len__(self) -> int:
        return len(self._calls)

    async def join(self, key: Hashable, work: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Return or raise the outcome of the call with this key. Start `work` if there is none."""
        self.start(key, work)
        return await self.wait(key)

    def start(self, key: Hashable, work: Callable[[], Coroutine[Any, Any, T]]) -> asyncio.Task[T]:
        """Return the task of the call with this key. Start `work` if there is none."""
        if key not in self._calls:
            call = _Call(asyncio.create_task(work()))
            self._calls[key] = call
            self._tasks.add(call.task)
            call.task.add_done_callback(lambda _: self._release(key, call))
        return self._calls[key].task

    async def wait(self, key: Hashable) -> T:
        """Return or raise the outcome of a call that is in progress."""
        call = self._calls[key]
        call.waiters += 1
        try:
            return await asyncio.shield(call.task)
        finally:
            call.waiters -= 1
            if self._cancels_abandoned or call.task.done():
                self._release(key, call)

    def forget(self, key: Hashable) -> None:
        """Let later callers start a new call. The present callers still get their outcome."""
        self._calls.pop(key, None)

    def _release(self, key: Hashable, call: _Call[T]) -> None:
        if call.waiters:
            return
        if not call.task.done():
            call.task.cancel()
        # The key may belong to a newer call by now.
        if self._calls.get(key) is call:
            del self._calls[key]

    async def drain(self) -> None:
        """Wait until the calls that have lost their callers have cleaned up."""
        await self._tasks.wait()

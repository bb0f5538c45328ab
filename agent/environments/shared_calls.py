"""Lets concurrent callers with the same key share one call, like `singleflight` in Go."""

import asyncio
from collections.abc import Callable, Coroutine, Hashable
from dataclasses import dataclass
from typing import Any, Generic, TypeVar

T = TypeVar("T")


@dataclass(slots=True)
class _Call(Generic[T]):
    task: asyncio.Task[T]
    waiters: int = 0


class SharedCalls(Generic[T]):
    """The calls in progress. A call is cancelled when all of its callers are."""

    def __init__(self) -> None:
        self._calls: dict[Hashable, _Call[T]] = {}
        self._tasks: set[asyncio.Task[T]] = set()

    async def join(self, key: Hashable, work: Callable[[], Coroutine[Any, Any, T]]) -> T:
        """Return or raise the outcome of the call with this key. Start `work` if there is none."""
        call = self._calls.get(key)
        if call is None:
            call = _Call(asyncio.create_task(work()))
            self._calls[key] = call
            self._tasks.add(call.task)
            call.task.add_done_callback(self._tasks.discard)
        call.waiters += 1
        try:
            return await asyncio.shield(call.task)
        finally:
            call.waiters -= 1
            if not call.waiters:
                del self._calls[key]
                call.task.cancel()

    async def drain(self) -> None:
        """Wait until the calls that have lost their callers have cleaned up."""
        if self._tasks:
            await asyncio.wait(self._tasks)

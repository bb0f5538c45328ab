"""The owner of tasks that no caller awaits."""

import asyncio
from collections.abc import Coroutine, Iterator
from typing import Any

from trimast.process.fatal import start_critical_task


class BackgroundTasks:
    """The tasks that have not finished. The event loop itself holds only weak references."""

    def __init__(self) -> None:
        self._tasks: set[asyncio.Task[Any]] = set()

    def __len__(self) -> int:
        return len(self._tasks)

    def __iter__(self) -> Iterator[asyncio.Task[Any]]:
        return iter(self._tasks)

    def start[T](self, work: Coroutine[Any, Any, T]) -> asyncio.Task[T]:
        """Start a task whose failure exits the process."""
        return self.add(start_critical_task(work))

    def add[T](self, task: asyncio.Task[T]) -> asyncio.Task[T]:
        """Keep a task until it has finished."""
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        return task

    def cancel(self) -> None:
        for task in self._tasks:
            task.cancel()

    async def wait(self) -> None:
        """Wait for the present tasks, and ignore their errors. Cancelling this spares them."""
        if self._tasks:
            finished, _ = await asyncio.wait(self._tasks)
            await asyncio.gather(*finished, return_exceptions=True)

    async def close(self) -> None:
        """Cancel the tasks, and wait for them."""
        self.cancel()
        await self.wait()

"""A thread pool that prepares launches in batches, which share one event loop iteration."""

import asyncio
from collections import deque
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from agent.edge.containerizer.bugs import report_internal_error
from agent.edge.containerizer.command_line import CannotStart
from agent.edge.containerizer.launch_events import start_failed
from agent.edge.containerizer.preparing import LaunchPreparer, Prepared
from agent.edge.sandbox.volumes import VolumeMissing
from agent.effects import StartProcess
from agent.events import StartFailed
from trimast.edge.fatal import start_critical_task
from trimast.model.ids import LaunchId

BATCH_SIZE_MAX: Final = 32
"""The number of tasks that a thread prepares before the first of them is launched."""
_THREADS: Final = 2


class LaunchPreparerPool:
    """The worker threads that run a `LaunchPreparer`.

    Args:
        on_prepared: Called for each order, in the event loop's thread.
    """

    def __init__(
        self,
        preparer: LaunchPreparer,
        on_prepared: Callable[[StartProcess, Prepared | StartFailed], None],
    ) -> None:
        self._preparer = preparer
        self._on_prepared = on_prepared
        self._waiting: deque[StartProcess] = deque()
        self._idle = _THREADS
        self._pool = ThreadPoolExecutor(_THREADS, thread_name_prefix="prepare")
        self._in_progress: set[asyncio.Task[None]] = set()
        self._is_closed = False

    def add(self, order: StartProcess) -> None:
        self._waiting.append(order)
        if self._idle:
            self._idle -= 1
            # Wait for the next event loop iteration, so that all orders of this one share a batch.
            asyncio.get_running_loop().call_soon(self._start_next_batch)

    async def close(self) -> None:
        """Finish the current batches, without calling `on_prepared`."""
        self._is_closed = True
        self._waiting.clear()
        if self._in_progress:
            await asyncio.wait(self._in_progress)
        self._pool.shutdown()

    def _start_next_batch(self) -> None:
        batch = [self._waiting.popleft() for _ in range(min(BATCH_SIZE_MAX, len(self._waiting)))]
        if not batch:
            self._idle += 1
            return
        task = start_critical_task(self._prepare(batch))
        self._in_progress.add(task)
        task.add_done_callback(self._in_progress.discard)

    async def _prepare(self, batch: list[StartProcess]) -> None:
        loop = asyncio.get_running_loop()
        outcomes = await loop.run_in_executor(self._pool, self._prepare_all, batch)
        if self._is_closed:
            return
        self._start_next_batch()
        for order, outcome in zip(batch, outcomes, strict=True):
            self._on_prepared(order, outcome)

    def _prepare_all(self, batch: list[StartProcess]) -> list[Prepared | StartFailed]:
        """Prepare a batch of launches. Runs in a worker thread."""
        outcomes: list[Prepared | StartFailed] = []
        for order in batch:
            try:
                outcomes.append(self._preparer.prepare(order))
            except (CannotStart, VolumeMissing, OSError, ValueError) as error:
                outcomes.append(start_failed(LaunchId(order.key, order.fence), str(error)))
            except Exception as error:
                why = report_internal_error(order.key, order.fence, error)
                outcomes.append(start_failed(LaunchId(order.key, order.fence), why))
        return outcomes

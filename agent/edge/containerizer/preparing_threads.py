"""Threads that prepare the start of tasks, in batches, so that many tasks share one turn."""

import asyncio
from collections import deque
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Final

from agent.edge.containerizer.bugs import reason_of_bug
from agent.edge.containerizer.command_line import CannotStart
from agent.edge.containerizer.launch_events import start_failed
from agent.edge.containerizer.preparing import Prepared, Preparing
from agent.edge.sandbox.volumes import VolumeMissing
from agent.effects import StartProcess
from agent.events import StartFailed
from trimast.edge.fatal import start_critical_task
from trimast.model.ids import LaunchId

AT_ONCE_MAX: Final = 32
"""How many tasks a thread prepares before the first of them is ordered."""
_THREADS: Final = 2


class PreparingThreads:
    """
    Args:
        on_prepared: called for each order in the thread of the event loop.
    """

    def __init__(
        self,
        preparing: Preparing,
        on_prepared: Callable[[StartProcess, Prepared | StartFailed], None],
    ) -> None:
        self._preparing = preparing
        self._on_prepared = on_prepared
        self._waiting: deque[StartProcess] = deque()
        self._idle = _THREADS
        self._pool = ThreadPoolExecutor(_THREADS, thread_name_prefix="prepare")
        self._under_way: set[asyncio.Task[None]] = set()
        self._is_closed = False

    def add(self, order: StartProcess) -> None:
        self._waiting.append(order)
        if self._idle:
            self._idle -= 1
            # In the next turn of the loop, so that all orders of this turn share a batch.
            asyncio.get_running_loop().call_soon(self._go_on)

    async def close(self) -> None:
        """Finish the current batches, without calling `on_prepared`."""
        self._is_closed = True
        self._waiting.clear()
        if self._under_way:
            await asyncio.wait(self._under_way)
        self._pool.shutdown()

    def _go_on(self) -> None:
        batch = [self._waiting.popleft() for _ in range(min(AT_ONCE_MAX, len(self._waiting)))]
        if not batch:
            self._idle += 1
            return
        preparing = start_critical_task(self._prepare(batch))
        self._under_way.add(preparing)
        preparing.add_done_callback(self._under_way.discard)

    async def _prepare(self, batch: list[StartProcess]) -> None:
        loop = asyncio.get_running_loop()
        outcomes = await loop.run_in_executor(self._pool, self._prepare_all, batch)
        if self._is_closed:
            return
        self._go_on()
        for order, outcome in zip(batch, outcomes, strict=True):
            self._on_prepared(order, outcome)

    def _prepare_all(self, batch: list[StartProcess]) -> list[Prepared | StartFailed]:
        """Runs in a thread."""
        outcomes: list[Prepared | StartFailed] = []
        for order in batch:
            try:
                outcomes.append(self._preparing.prepare(order))
            except (CannotStart, VolumeMissing, OSError, ValueError) as error:
                outcomes.append(start_failed(LaunchId(order.key, order.fence), str(error)))
            except Exception as error:
                why = reason_of_bug(order.key, order.fence, error)
                outcomes.append(start_failed(LaunchId(order.key, order.fence), why))
        return outcomes

"""Runs work in a thread that stops when the caller is cancelled."""

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import Executor
from typing import TypeVar

T = TypeVar("T")


class Stopped(Exception):
    """The caller was cancelled."""


class StopFlag:
    """A cancellation flag that long-running work checks regularly."""

    def __init__(self) -> None:
        self._event = threading.Event()

    def ask(self) -> None:
        self._event.set()

    def check(self) -> None:
        """Raise Stopped if a stop was requested."""
        if self._event.is_set():
            raise Stopped


async def run_stoppable(pool: Executor, stop: StopFlag, work: Callable[[], T]) -> T:
    """Run `work` in a thread. If the caller is cancelled, wait until `work` has stopped.

    Otherwise the caller could close a file that `work` still writes to, and the descriptor could
    then belong to another file.
    """
    future = asyncio.get_running_loop().run_in_executor(pool, work)
    try:
        return await asyncio.shield(future)
    except asyncio.CancelledError:
        stop.ask()
        await asyncio.wait([future])
        future.exception()
        raise

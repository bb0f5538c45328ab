"""Turns callbacks of the replicated log into awaitable results."""

import asyncio
from collections.abc import Callable
from typing import TypeVar

ResultT = TypeVar("ResultT")


async def await_callback(start: Callable[[Callable[[ResultT], None]], None]) -> ResultT:
    """Call `start` with a callback, and return the value that is passed to the callback."""
    future: asyncio.Future[ResultT] = asyncio.get_running_loop().create_future()

    def on_result(result: ResultT) -> None:
        if not future.done():  # The future is already done if the waiting task was cancelled.
            future.set_result(result)

    start(on_result)
    return await future

"""Runs both directions of a connection until one of them finishes."""

import asyncio
from collections.abc import Coroutine
from typing import Any


async def run_until_first_done(*directions: Coroutine[Any, Any, None]) -> None:
    """Run the coroutines until one finishes, then cancel the rest. Exceptions are ignored."""
    tasks = [asyncio.create_task(direction) for direction in directions]
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

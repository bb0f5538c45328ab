"""Relays data between connections."""

import asyncio
from collections.abc import AsyncIterator, Coroutine
from typing import Any

import aiohttp


async def run_until_first_done(*directions: Coroutine[Any, Any, None]) -> None:
    """Run the coroutines until one finishes, then cancel the rest. Exceptions are ignored."""
    tasks = [asyncio.create_task(direction) for direction in directions]
    try:
        await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)


async def whole_chunks(response: aiohttp.ClientResponse) -> AsyncIterator[bytes]:
    """Yield the chunks of a chunked response exactly as the server sent them.

    In Mesos streams, each chunk holds one record, and some clients depend on that.

    Raises:
        aiohttp.ClientError: The connection was lost.
    """
    parts: list[bytes] = []
    async for part, is_end in response.content.iter_chunks():
        parts.append(part)
        if is_end:
            yield b"".join(parts)
            parts.clear()

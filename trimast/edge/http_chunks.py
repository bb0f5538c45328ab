"""Reads a streamed HTTP response chunk by chunk."""

from collections.abc import AsyncIterator

import aiohttp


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

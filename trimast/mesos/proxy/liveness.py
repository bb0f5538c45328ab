"""Distinguishes a frozen or partitioned master from a slow one.

Both keep their connections open. A response timeout would also abort long polls, so the master's
health endpoint is probed while a request is pending.
"""

import asyncio
from collections.abc import Awaitable
from typing import Final

import aiohttp

from trimast.net.client.http_peer import HttpPeer

PROBE_INTERVAL_S: Final = 1.0
PROBE_TIMEOUT_S: Final = 2.0
"""A leader that is unresponsive for this long has been replaced."""


class MasterUnresponsive(TimeoutError):
    """The master does not respond. It may or may not have received the request."""


async def await_while_responsive[Response](
    session: aiohttp.ClientSession, master: HttpPeer, request: Awaitable[Response]
) -> Response:
    """Await a request, raising MasterUnresponsive if the master stops responding."""
    pending = asyncio.ensure_future(request)
    probe = asyncio.create_task(_wait_until_unresponsive(session, master))
    try:
        await asyncio.wait([pending, probe], return_when=asyncio.FIRST_COMPLETED)
        if not pending.done():
            probe.result()
            raise MasterUnresponsive(f"{master} is not responding")
        return pending.result()
    finally:
        pending.cancel()
        probe.cancel()


async def _wait_until_unresponsive(session: aiohttp.ClientSession, master: HttpPeer) -> None:
    while True:
        await asyncio.sleep(PROBE_INTERVAL_S)
        try:
            async with (
                asyncio.timeout(PROBE_TIMEOUT_S),
                session.get(master.url("/health"), **master.options) as response,
            ):
                await response.read()
        except TimeoutError:
            return
        except aiohttp.ClientError:
            continue  # If the master has exited, the request fails by itself.

"""Closing one direction closes the other."""

import asyncio

import aiohttp
import pytest
from aiohttp import web

from trimast.net.relay import run_until_first_done, whole_chunks
from trimast.net.server.http_server import HttpServer, new_application


async def fail() -> None:
    raise OSError("gone")


async def wait_forever(ended: list[str]) -> None:
    try:
        await asyncio.Event().wait()
    finally:
        ended.append("cancelled")


def test_the_other_direction_is_cancelled() -> None:
    ended: list[str] = []
    asyncio.run(run_until_first_done(wait_forever(ended), fail()))
    assert ended == ["cancelled"]


def test_both_directions_close_with_their_caller() -> None:
    ended: list[str] = []

    async def main() -> None:
        async with asyncio.timeout(0.01):
            await run_until_first_done(wait_forever(ended), wait_forever(ended))

    with pytest.raises(TimeoutError):
        asyncio.run(main())
    assert ended == ["cancelled"] * 2


CHUNKS = [b"first", b"x" * 300_000, b"last"]
"""The second is larger than what aiohttp reads at a time."""


def test_each_chunk_is_read_as_it_was_sent() -> None:
    async def story() -> None:
        async def send(request: web.Request) -> web.StreamResponse:
            response = web.StreamResponse()
            await response.prepare(request)
            for chunk in CHUNKS:
                await response.write(chunk)
            return response

        app = new_application()
        app.router.add_get("/", send)
        server = HttpServer(app, host="127.0.0.1", port=0)
        await server.start()
        try:
            async with (
                aiohttp.ClientSession() as session,
                session.get(f"http://{server.address}/") as answer,
            ):
                assert [chunk async for chunk in whole_chunks(answer)] == CHUNKS
        finally:
            await server.stop()

    asyncio.run(story())

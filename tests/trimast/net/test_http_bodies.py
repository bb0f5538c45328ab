"""Unfinished bodies use limited memory, and do not lock out others."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import aiohttp
import pytest
from aiohttp import web

from trimast.mesos.calls import Refusal, read_body
from trimast.net.server.http_server import BODIES, BodyBudget, HttpServer, new_application

KIB = 1024


@pytest.fixture(autouse=True)
def _short_stop_grace(monkeypatch: pytest.MonkeyPatch) -> None:
    """Stop servers without waiting for the requests that these tests leave unfinished."""
    monkeypatch.setattr("trimast.net.server.http_server.STOP_GRACE_S", 0.05)


@asynccontextmanager
async def serving(budget: BodyBudget) -> AsyncIterator[HttpServer]:
    app = new_application(body_bytes_max=100 * KIB)
    app[BODIES] = budget

    async def swallow(request: web.Request) -> web.Response:
        try:
            return web.Response(text=str(len(await read_body(request))))
        except Refusal as refusal:
            return refusal.as_response()

    app.router.add_post("/swallow", swallow)
    server = HttpServer(app, host="127.0.0.1", port=0)
    await server.start()
    try:
        yield server
    finally:
        await server.stop()


async def unfinished(
    server: HttpServer, sent_bytes: int
) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
    """A request that announces one byte more than it sends."""
    reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
    head = f"POST /swallow HTTP/1.1\r\nHost: x\r\nContent-Length: {sent_bytes + 1}\r\n\r\n"
    writer.write(head.encode() + b"x" * sent_bytes)
    await writer.drain()
    return reader, writer


async def until_held(budget: BodyBudget, wanted_bytes: int) -> None:
    async with asyncio.timeout(5):
        while budget.bytes_held != wanted_bytes:  # noqa: ASYNC110
            await asyncio.sleep(0)


async def post(server: HttpServer, data: bytes) -> tuple[int, str]:
    url = f"http://{server.address}/swallow"
    async with aiohttp.ClientSession() as session, session.post(url, data=data) as response:
        return response.status, await response.text()


def test_beyond_the_budget_the_body_without_progress_for_longest_is_refused() -> None:
    async def story() -> None:
        budget = BodyBudget(bytes_max=100 * KIB)
        async with serving(budget) as server:
            first = await unfinished(server, 40 * KIB)
            await until_held(budget, 40 * KIB)
            second = await unfinished(server, 40 * KIB)
            await until_held(budget, 80 * KIB)

            assert await post(server, b"x" * 50 * KIB) == (200, str(50 * KIB))

            async with asyncio.timeout(5):
                head = await first[0].readuntil(b"\r\n\r\n")
                assert head.startswith(b"HTTP/1.1 503 ")
                assert b"or 102400 bytes" in await first[0].readuntil(b"again")
                second[1].write(b"x")
                assert (await second[0].readline()).startswith(b"HTTP/1.1 200 ")
            assert budget.bytes_held == 0
            for _, writer in (first, second):
                writer.close()

    asyncio.run(story())


def test_of_too_many_unfinished_bodies_the_oldest_is_refused() -> None:
    async def story() -> None:
        budget = BodyBudget(bodies_max=2)
        async with serving(budget) as server:
            held = []
            for count in range(1, 4):
                held.append(await unfinished(server, 10))
                await until_held(budget, 10 * min(count, 2))
            async with asyncio.timeout(5):
                assert (await held[0][0].readline()).startswith(b"HTTP/1.1 503 ")
                assert (await post(server, b"four"))[0] == 200
                assert (await held[1][0].readline()).startswith(b"HTTP/1.1 503 ")
            for _, writer in held:
                writer.close()

    asyncio.run(story())


def test_a_single_body_beyond_the_budget_is_refused() -> None:
    async def story() -> None:
        budget = BodyBudget(bytes_max=10 * KIB)
        async with serving(budget) as server:
            status, _ = await post(server, b"x" * 11 * KIB)
            assert (status, budget.bytes_held) == (503, 0)

    asyncio.run(story())


def test_a_body_that_takes_too_long_is_refused() -> None:
    async def story() -> None:
        budget = BodyBudget(body_max_s=0.05)
        async with serving(budget) as server:
            reader, writer = await unfinished(server, 10)
            async with asyncio.timeout(5):
                assert (await reader.readline()).startswith(b"HTTP/1.1 408 ")
            assert budget.bytes_held == 0
            writer.close()

    asyncio.run(story())


def test_refused_and_abandoned_bodies_free_their_memory() -> None:
    async def story() -> None:
        budget = BodyBudget()
        async with serving(budget) as server:
            assert (await post(server, b"x" * 101 * KIB))[0] == 413
            assert budget.bytes_held == 0
            _, writer = await unfinished(server, 10)
            await until_held(budget, 10)
            writer.close()
            await until_held(budget, 0)

    asyncio.run(story())

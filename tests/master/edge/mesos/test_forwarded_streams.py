"""A follower passes events on, one in each chunk, and clients notice when the leader is lost."""

import asyncio
from collections.abc import Awaitable, Callable

import aiohttp
import pytest
from aiohttp import web
from prometheus_client import CollectorRegistry

from master.edge.mesos.forwarded_streams import STREAM_ID, ForwardedStreams
from trimast.edge.http_server import HttpServer, new_application
from trimast.edge.turns import Throttle

LARGE = b"x" * 300_000
"""Larger than what aiohttp reads at a time."""

Story = Callable[[aiohttp.ClientResponse, ForwardedStreams, asyncio.Event], Awaitable[None]]


async def with_a_stream(story: Story) -> None:
    """The leader sends two records, and ends the stream when the event is set."""
    registry = CollectorRegistry()
    streams = ForwardedStreams(Throttle(), registry)
    ended = asyncio.Event()

    async def lead(request: web.Request) -> web.StreamResponse:
        response = web.StreamResponse(headers={STREAM_ID: "s", "Content-Type": "text/plain"})
        await response.prepare(request)
        await response.write(b"first")
        await response.write(LARGE)
        await ended.wait()
        return response

    async def follow(request: web.Request) -> web.StreamResponse:
        async with aiohttp.ClientSession() as session:
            answer = await session.get(f"http://{leader.address}/")
            return await streams.forward(request, answer, leader.address)

    servers = []
    for handler in (lead, follow):
        app = new_application()
        app.router.add_get("/", handler)
        servers.append(HttpServer(app, host="127.0.0.1", port=0))
        await servers[-1].start()
    leader, follower = servers
    try:
        async with (
            aiohttp.ClientSession() as session,
            session.get(f"http://{follower.address}/") as answer,
        ):
            assert answer.headers[STREAM_ID] == "s"
            assert await chunk(answer) == b"first"
            assert await chunk(answer) == LARGE
            open_now = registry.get_sample_value("trimast_master_streams_forwarded")
            assert open_now == len(streams) == 1
            await story(answer, streams, ended)
            assert streams.knows("s")
    finally:
        ended.set()
        await follower.stop()
        await leader.stop()
    assert len(streams) == 0


async def chunk(answer: aiohttp.ClientResponse) -> bytes:
    parts = b""
    async for part, is_end in answer.content.iter_chunks():
        parts += part
        if is_end:
            break
    return parts


def test_the_end_of_a_stream_is_passed_on() -> None:
    async def story(
        answer: aiohttp.ClientResponse, _streams: ForwardedStreams, ended: asyncio.Event
    ) -> None:
        ended.set()
        assert await answer.read() == b""

    asyncio.run(with_a_stream(story))


def test_a_client_loses_its_connection_when_another_master_leads() -> None:
    async def story(
        answer: aiohttp.ClientResponse, streams: ForwardedStreams, _ended: asyncio.Event
    ) -> None:
        await streams.close_other_leaders("10.0.0.9:5050")
        with pytest.raises(aiohttp.ClientPayloadError):
            await answer.read()

    asyncio.run(with_a_stream(story))

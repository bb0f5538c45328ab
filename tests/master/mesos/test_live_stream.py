"""Streams send one chunk for each record, and disconnect clients that do not read."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager

import pytest
from aiohttp import web

from trimast.master.mesos import live_stream
from trimast.master.mesos.live_stream import LiveStream
from trimast.master.server.streams import SlowReader
from trimast.mesos import legacy_routes
from trimast.mesos.calls import JSON
from trimast.net.server.http_server import HttpServer, new_application
from trimast.process.event_loop import Throttle
from trimast.protos.mesos.v1.scheduler import scheduler_pb2

HEARTBEAT = scheduler_pb2.Event(type=scheduler_pb2.Event.HEARTBEAT)
ENDLESS = b"x" * (64 * 1024 * 1024)
REQUEST = b"GET / HTTP/1.1\r\nHost: x\r\n\r\n"
Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]


@asynccontextmanager
async def asked(
    handler: Handler,
) -> AsyncIterator[tuple[asyncio.StreamReader, asyncio.StreamWriter]]:
    app = new_application()
    app.router.add_get("/", handler)
    server = HttpServer(app, host="127.0.0.1", port=0)
    await server.start()
    reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
    writer.write(REQUEST)
    try:
        yield reader, writer
    finally:
        writer.close()
        await server.stop()


async def rest_of(reader: asyncio.StreamReader) -> bytes:
    """Everything up to the reset of the connection."""
    rest = b""
    with contextlib.suppress(ConnectionError):
        while data := await asyncio.wait_for(reader.read(1 << 20), 5):
            rest += data
    return rest


def test_a_record_is_a_chunk() -> None:
    async def handler(request: web.Request) -> web.StreamResponse:
        stream = LiveStream(request, JSON, Throttle(), lambda: None, {"Mesos-Stream-Id": "s"})
        await stream.begin()
        for _ in range(2):
            await stream.send(HEARTBEAT)
        stream.end()
        return stream.response

    async def story() -> None:
        async with asked(handler) as (reader, _):
            head = (await reader.readuntil(b"\r\n\r\n")).decode()
            assert "Content-Type: application/json\r\n" in head
            assert "Mesos-Stream-Id: s\r\n" in head
            assert "Content-Length" not in head
            chunk = b'17\r\n20\n{"type":"HEARTBEAT"}\r\n'
            assert await reader.readexactly(2 * len(chunk)) == 2 * chunk
            assert await reader.readuntil(b"0\r\n\r\n") == b"0\r\n\r\n"

    asyncio.run(story())


def test_slow_readers_are_disconnected() -> None:
    told: list[str] = []

    async def handler(request: web.Request) -> web.StreamResponse:
        stream = LiveStream(request, JSON, Throttle(), lambda: None)
        await stream.begin()
        try:
            await stream.send_record(ENDLESS, timeout_s=0.05)
        except SlowReader:
            told.append("slow")
            stream.break_off()
        stream.end()
        return stream.response

    async def story() -> None:
        async with asked(handler) as (reader, _):
            await reader.readuntil(b"\r\n\r\n")
            while not told:  # noqa: ASYNC110
                await asyncio.sleep(0)
            assert not (await rest_of(reader)).endswith(b"0\r\n\r\n")

    asyncio.run(story())


def test_a_closed_connection_is_detected(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(live_stream, "CONNECTION_CHECK_S", 0.01)

    async def story() -> None:
        gone = asyncio.Event()

        async def handler(request: web.Request) -> web.StreamResponse:
            stream = LiveStream(request, JSON, Throttle(), gone.set)
            await stream.begin()
            await stream.send(HEARTBEAT)
            await gone.wait()
            stream.end()
            return stream.response

        async with asked(handler) as (reader, writer):
            await reader.readuntil(b"\r\n\r\n")
            writer.close()
            await asyncio.wait_for(gone.wait(), 5)

    asyncio.run(story())


def test_a_client_that_does_not_read_a_large_response_is_disconnected(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(legacy_routes, "WRITE_TIMEOUT_S", 0.05)
    told: list[str] = []

    async def handler(request: web.Request) -> web.StreamResponse:
        response = await legacy_routes.body_response(request, ENDLESS, {"Content-Type": JSON})
        told.append("slow")
        return response

    async def story() -> None:
        async with asked(handler) as (reader, _):
            head = await reader.readuntil(b"\r\n\r\n")
            assert f"Content-Length: {len(ENDLESS)}".encode() in head
            while not told:  # noqa: ASYNC110
                await asyncio.sleep(0)
            assert len(await rest_of(reader)) < len(ENDLESS)

    asyncio.run(story())


def test_a_large_response_is_complete() -> None:
    body = bytes(range(256)) * 4096

    async def handler(request: web.Request) -> web.StreamResponse:
        return await legacy_routes.body_response(request, body, {"Content-Type": JSON})

    async def story() -> None:
        async with asked(handler) as (reader, writer):
            await reader.readuntil(b"\r\n\r\n")
            assert await reader.readexactly(len(body)) == body
            writer.write(REQUEST)  # The connection can still be used.
            assert (await reader.readuntil(b"\r\n\r\n")).startswith(b"HTTP/1.1 200 OK")

    asyncio.run(story())

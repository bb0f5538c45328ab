import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Self

import aiohttp
import pytest
from aiohttp import web
from structlog.testing import capture_logs

from trimast.net.errors import CannotListen
from trimast.net.server import http_server
from trimast.net.server.http_server import (
    ConnectionGuard,
    HttpServer,
    guarded_connections,
    new_application,
)


@asynccontextmanager
async def serving(body_bytes_max: int = 1000) -> AsyncIterator[HttpServer]:
    app = new_application(body_bytes_max=body_bytes_max)

    async def hello(_request: web.Request) -> web.Response:
        return web.Response(text="hello")

    async def broken(_request: web.Request) -> web.Response:
        raise KeyError("secret")

    async def swallow(request: web.Request) -> web.Response:
        return web.Response(text=str(len(await request.read())))

    app.router.add_get("/hello", hello)
    app.router.add_get("/broken", broken)
    app.router.add_post("/swallow", swallow)
    server = HttpServer(app, host="127.0.0.1", port=0)
    await server.start()
    try:
        yield server
    finally:
        await server.stop()


async def ask(server: HttpServer, method: str, path: str, data: bytes = b"") -> tuple[int, str]:
    async with (
        aiohttp.ClientSession() as session,
        session.request(method, f"http://{server.address}{path}", data=data) as response,
    ):
        assert response.headers["X-Content-Type-Options"] == "nosniff"
        return response.status, await response.text()


@pytest.mark.parametrize(
    ("method", "path", "status", "text"),
    [
        ("GET", "/hello", 200, "hello"),
        ("GET", "/nothing", 404, '{"error": "Not Found", "code": "not_found"}'),
        ("POST", "/hello", 405, '{"error": "Method Not Allowed", "code": "invalid"}'),
        ("GET", "/broken", 500, '{"error": "internal error; see the log", "code": "internal"}'),
    ],
)
def test_errors_are_returned_as_json(method: str, path: str, status: int, text: str) -> None:
    async def main() -> None:
        async with serving() as server:
            assert await ask(server, method, path) == (status, text)

    asyncio.run(main())


def test_a_request_that_cannot_be_parsed_gets_json_and_logs_no_error(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async def main() -> None:
        async with (
            serving() as server,
            aiohttp.ClientSession() as session,
            session.get(f"http://{server.address}/hello?item={'x' * 9_000}") as response,
        ):
            assert response.status == 400
            assert (await response.json())["code"] == "invalid"

    asyncio.run(main())
    assert caplog.records == []


@pytest.mark.parametrize("rest", [b"", b"no chunk\r\n"], ids=["truncated", "malformed"])
def test_a_client_that_leaves_during_its_request_logs_no_error(
    caplog: pytest.LogCaptureFixture, rest: bytes
) -> None:
    async def main() -> None:
        async with serving() as server, asyncio.timeout(30):
            reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
            writer.write(b"POST /swallow HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n")
            writer.write(b"Expect: 100-continue\r\n\r\n")
            await reader.readuntil(b"Continue")
            writer.write(rest)
            writer.write_eof()
            await reader.read()
            writer.close()

    with capture_logs() as logs:
        asyncio.run(main())
    assert caplog.records == []
    assert [entry for entry in logs if entry["log_level"] != "debug"] == []


def test_a_body_that_is_too_large_is_refused() -> None:
    async def main() -> None:
        async with serving(body_bytes_max=1000) as server:
            assert await ask(server, "POST", "/swallow", b"x" * 1000) == (200, "1000")
            status, body = await ask(server, "POST", "/swallow", b"x" * 1001)
            assert status == 413
            assert "more than 1000 bytes" in body

    asyncio.run(main())


@pytest.mark.parametrize(
    "garbage",
    [b"\r\n\r\n", b"\x00\xff\xfe\r\n\r\n", b"GET\r\n\r\n", b"GET /%zz HTTP/1.1\r\n\r\n"],
)
def test_garbage_does_not_crash_the_server(garbage: bytes) -> None:
    async def main() -> None:
        async with serving() as server:
            reader, writer = await asyncio.open_connection("127.0.0.1", server.port)
            writer.write(garbage)
            writer.write_eof()
            await asyncio.wait_for(reader.read(), 5)
            writer.close()
            assert await ask(server, "GET", "/hello") == (200, "hello")

    asyncio.run(main())


def test_a_compressed_body_is_refused() -> None:
    async def main() -> None:
        async with serving() as server, aiohttp.ClientSession() as session:
            url = f"http://{server.address}/swallow"
            headers = {"Content-Encoding": "gzip"}
            async with session.post(url, data=b"no gzip", headers=headers) as response:
                assert response.status == 415
            headers = {"Content-Encoding": "identity"}
            async with session.post(url, data=b"four", headers=headers) as response:
                assert (response.status, await response.text()) == (200, "4")

    asyncio.run(main())


def test_a_port_in_use_is_named() -> None:
    async def main() -> None:
        async with serving() as server:
            second = HttpServer(new_application(), host="127.0.0.1", port=server.port)
            with pytest.raises(CannotListen) as error:
                await second.start()
            assert "for HTTP: address already in use; stop" in str(error.value)

    asyncio.run(main())


def test_a_free_port_is_one_that_browsers_accept(monkeypatch: pytest.MonkeyPatch) -> None:
    class RefusesTheFirst(list[int]):
        def __contains__(self, port: object) -> bool:
            assert isinstance(port, int)
            self.append(port)
            return len(self) == 2  # The first port to be checked is the setting, 0.

    ports = RefusesTheFirst()
    monkeypatch.setattr(http_server, "REFUSED_BY_BROWSERS", ports)

    async def main() -> None:
        async with serving() as server:
            assert ports == [0, ports[1], server.port]
            assert await ask(server, "GET", "/hello") == (200, "hello")
            with pytest.raises(ConnectionRefusedError):
                await asyncio.open_connection("127.0.0.1", ports[1])

    asyncio.run(main())


def test_a_port_that_browsers_refuse_is_named_in_a_warning() -> None:
    async def main() -> None:
        server = HttpServer(new_application(), host="127.0.0.1", port=6697)
        with capture_logs() as logs:
            await server.start()
            await server.stop()
        assert [entry["event"] for entry in logs] == ["http_port_unsafe"]
        assert logs[0]["port"] == 6697
        assert "ERR_UNSAFE_PORT" in logs[0]["reason"]

    asyncio.run(main())


REQUEST = b"GET /hello HTTP/1.1\r\nHost: x\r\n\r\n"


class Server:
    def __init__(self, guard: ConnectionGuard) -> None:
        self.guard = guard
        app = web.Application(middlewares=[guard.middleware])
        app.router.add_get("/hello", self._hello)
        self._runner = web.AppRunner(app, access_log=None)

    async def __aenter__(self) -> Self:
        await self._runner.setup()
        factory = guarded_connections(self.guard, self._runner.server)
        loop = asyncio.get_running_loop()
        self._listening = await loop.create_server(factory, "127.0.0.1", 0)
        self.port = self._listening.sockets[0].getsockname()[1]
        return self

    async def __aexit__(self, *_: object) -> None:
        self._listening.close()
        await self._runner.cleanup()

    async def connect(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        reader, writer = await asyncio.open_connection("127.0.0.1", self.port)
        return reader, writer

    async def _hello(self, _request: web.Request) -> web.Response:
        return web.Response(text="hello")


async def responds(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> bool:
    """False if the connection was closed."""
    try:
        writer.write(REQUEST)
        head = await asyncio.wait_for(reader.readuntil(b"\r\n\r\n"), 5)
    except OSError, EOFError:
        return False
    await reader.readexactly(5)
    return head.startswith(b"HTTP/1.1 200")


def test_beyond_the_limit_idle_connections_are_closed_first() -> None:
    async def story() -> None:
        async with Server(ConnectionGuard(connections_max=3)) as server:
            useful = await server.connect()
            assert await responds(*useful)
            idle = [await server.connect() for _ in range(5)]
            late = await server.connect()
            assert await responds(*late)
            assert await responds(*useful)
            for reader, _ in idle[:4]:
                assert await asyncio.wait_for(reader.read(), 5) == b""
            assert len(server.guard) <= 3
            for _, writer in [useful, late, *idle]:
                writer.close()

    asyncio.run(story())


def test_idle_connections_do_not_lock_out_others() -> None:
    async def story() -> None:
        async with Server(ConnectionGuard(connections_max=3)) as server:
            held = [await server.connect() for _ in range(3)]
            for connection in held:
                assert await responds(*connection)
            assert await responds(*held[0])
            late = await server.connect()
            assert await responds(*late)
            assert await asyncio.wait_for(held[1][0].read(), 5) == b""
            assert await responds(*held[0])
            for _, writer in [late, *held]:
                writer.close()

    asyncio.run(story())


def test_connections_without_a_request_are_closed() -> None:
    async def story() -> None:
        async with Server(ConnectionGuard(first_request_max_s=0.05)) as server:
            reader, writer = await server.connect()
            writer.write(REQUEST[:20])
            assert await asyncio.wait_for(reader.read(), 5) == b""
            writer.close()
            reader, writer = await server.connect()
            assert await responds(reader, writer)
            server.guard.mark_active(server.guard)  # type: ignore[arg-type] # Not known: no harm.
            writer.close()

    asyncio.run(story())


def test_closed_connections_are_not_counted() -> None:
    async def story() -> None:
        async with Server(ConnectionGuard()) as server:
            reader, writer = await server.connect()
            assert await responds(reader, writer)
            assert len(server.guard) == 1
            writer.close()
            await writer.wait_closed()
            while len(server.guard):  # noqa: ASYNC110
                await asyncio.sleep(0)

    asyncio.run(story())

"""The proxy does not send every master a request that may crash them, and it hides no loss."""

import asyncio
import json
import socket
from unittest.mock import Mock

import aiohttp
import pytest
from aiohttp import web
from click.testing import CliRunner

from tests.harness.conditions import WAIT_MAX_S
from trimast.cli import proxy as subject
from trimast.cli.connection import Masters
from trimast.cli.proxy import Forwarder
from trimast.mesos.proxy import liveness
from trimast.net.errors import REQUEST_ID_HEADER, NoLeader
from trimast.net.server.http_server import HttpServer, new_application


@pytest.mark.parametrize(("method", "left"), [("POST", 2), ("PUT", 2), ("GET", 0)])
def test_a_request_without_a_response_is_repeated_only_if_it_reads(method: str, left: int) -> None:
    async def main() -> None:
        masters: dict[int, asyncio.Server] = {}

        async def end(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            await reader.readuntil(b"\r\n\r\n")
            masters.pop(writer.get_extra_info("sockname")[1]).close()
            writer.close()

        for _ in range(3):
            master = await asyncio.start_server(end, "127.0.0.1", 0)
            masters[master.sockets[0].getsockname()[1]] = master
        addresses = [f"127.0.0.1:{port}" for port in masters]
        forwarding = Forwarder(Masters(("127.0.0.1:1",), 1.0), ["127.0.0.1:1", *addresses], {})
        app = new_application()
        app.router.add_route("*", "/{path:.*}", forwarding.handle)
        server = HttpServer(app, host="127.0.0.1", port=0)
        await server.start()
        try:
            async with (
                aiohttp.ClientSession() as session,
                session.request(method, f"http://{server.address}/jobs/web") as response,
            ):
                assert response.status == 502
                assert "it is unknown whether the request was applied" in await response.text()
        finally:
            await server.stop()
            await forwarding.close()
            for master in masters.values():
                master.close()
        assert len(masters) == left

    asyncio.run(main())


def test_a_change_gets_an_id_and_is_dropped_once_its_client_has_gone() -> None:
    async def main() -> None:
        client: asyncio.StreamWriter
        ids: list[str] = []
        is_handled = asyncio.Event()

        async def redirect_late(request: web.Request) -> web.Response:
            ids.append(request.headers[REQUEST_ID_HEADER])
            client.close()
            await client.wait_closed()
            return web.Response(status=307, headers={"Location": str(request.url)})

        async def forward(request: web.Request) -> web.StreamResponse:
            try:
                return await forwarding.handle(request)
            finally:
                is_handled.set()

        back, front = new_application(), new_application()
        back.router.add_put("/v1/roles/ml", redirect_late)
        front.router.add_put("/v1/roles/ml", forward)
        master = HttpServer(back, host="127.0.0.1", port=0)
        server = HttpServer(front, host="127.0.0.1", port=0)
        await master.start()
        await server.start()
        forwarding = Forwarder(Masters(("127.0.0.1:1",), 1.0), [master.address], {})
        try:
            host, port = server.address.split(":")
            _, client = await asyncio.open_connection(host, port)
            client.write(b"PUT /v1/roles/ml HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n")
            await asyncio.wait_for(is_handled.wait(), WAIT_MAX_S)
        finally:
            await server.stop()
            await forwarding.close()
            await master.stop()
        assert len(ids) == 1

    asyncio.run(main())


def test_a_frozen_master_is_passed_over_and_a_slow_one_is_not(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(liveness, "PROBE_INTERVAL_S", 0)
    monkeypatch.setattr(liveness, "PROBE_TIMEOUT_S", 1.0)

    async def main() -> None:
        asked: asyncio.Queue[None] = asyncio.Queue()

        async def respond_late(request: web.Request) -> web.Response:
            if request.path == "/health":
                asked.put_nowait(None)
            else:
                for _ in range(3):
                    await asked.get()
            return web.Response(text="late")

        slow, front = new_application(), new_application()
        slow.router.add_route("*", "/{path:.*}", respond_late)
        master = HttpServer(slow, host="127.0.0.1", port=0)
        await master.start()
        with socket.create_server(("127.0.0.1", 0)) as frozen:
            addresses = [f"127.0.0.1:{frozen.getsockname()[1]}", master.address]
            forwarding = Forwarder(Masters(("127.0.0.1:1",), 1.0), addresses, {})
            front.router.add_route("*", "/{path:.*}", forwarding.handle)
            server = HttpServer(front, host="127.0.0.1", port=0)
            await server.start()
            try:
                async with aiohttp.ClientSession(f"http://{server.address}") as session:
                    responses = [await session.post("/jobs") for _ in range(2)]
                    assert [each.status for each in responses] == [502, 200]
                    assert "is not responding, so it is unknown" in await responses[0].text()
            finally:
                await server.stop()
                await forwarding.close()
                await master.stop()

    asyncio.run(main())


def test_a_client_notices_that_its_stream_broke() -> None:
    async def main() -> None:
        async def stream(request: web.Request) -> web.StreamResponse:
            response = web.StreamResponse()
            await response.prepare(request)
            await response.write(b"first")
            assert request.transport is not None
            request.transport.abort()
            return response

        app = new_application()
        app.router.add_get("/events", stream)
        master = HttpServer(app, host="127.0.0.1", port=0)
        await master.start()
        forwarding = Forwarder(Masters(("127.0.0.1:1",), 1.0), [master.address], {})
        app = new_application()
        app.router.add_route("*", "/{path:.*}", forwarding.handle)
        server = HttpServer(app, host="127.0.0.1", port=0)
        await server.start()
        try:
            async with (
                aiohttp.ClientSession() as session,
                session.get(f"http://{server.address}/events") as answer,
            ):
                with pytest.raises(aiohttp.ClientPayloadError):
                    await answer.read()
        finally:
            await server.stop()
            await forwarding.close()
            await master.stop()

    asyncio.run(main())


def test_masters_that_were_replaced_are_known(monkeypatch: pytest.MonkeyPatch) -> None:
    gone = {"state": "unreachable", "grpc": "a:1", "http": ""}
    responses = [
        [gone, {"state": "leading", "grpc": "b:1", "http": "b:2"}],
        [{"state": "unreachable", "grpc": "b:1", "http": "b:3"}],
    ]
    asked: list[tuple[str, ...]] = []

    def master_rows(masters: Masters) -> list[dict[str, str]]:
        asked.append(masters.addresses)
        if not responses:
            raise EOFError
        return responses.pop(0)

    monkeypatch.setattr(subject, "REFRESH_INTERVAL_S", 0)
    monkeypatch.setattr(subject, "master_rows", master_rows)
    known = ["a:2"]
    with pytest.raises(EOFError):
        asyncio.run(subject.refresh_addresses(Masters(("a:1",), 1.0), known))
    assert known == ["b:2"]
    assert asked == [("a:1",), ("b:2",), ("b:2",)]


def test_masters_without_access_rules_do_not_stop_the_proxy(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    refusal = NoLeader("no access rules yet")
    rows = [{"state": "leading", "grpc": "a:1", "http": "a:2"}]
    responses = [refusal, rows, refusal, EOFError()]
    monkeypatch.setattr(subject, "REFRESH_INTERVAL_S", 0)
    monkeypatch.setattr(subject, "master_rows", Mock(side_effect=responses))
    monkeypatch.setattr(subject, "set_up_logs", Mock())
    with pytest.raises(EOFError):
        asyncio.run(subject._serve(Masters(("a:1",), 60.0), "127.0.0.1", 0))


@pytest.mark.parametrize("host", ["0.0.0.0", "::1", "proxy.example"])
def test_drivers_need_an_address_that_they_can_use(host: str) -> None:
    done = CliRunner().invoke(subject.proxy, ["--host", host, "--zookeeper-port", "0"])
    assert (done.exit_code, "--zookeeper-port needs an IPv4 address" in done.output) == (2, True)


def test_the_web_ui_connects_to_the_proxy_but_shows_the_address_of_the_master() -> None:
    async def main() -> None:
        real = "192.0.2.1:5050"
        forwarder = Forwarder(Masters((real,), 1.0), [real], {real: "127.0.0.1:8000"})
        message = json.dumps({"type": "masters", "masters": [{"http": real}]})
        rewritten = json.loads(forwarder._rewrite_message(message))
        await forwarder.close()
        assert rewritten["masters"] == [{"http": "127.0.0.1:8000", "advertised": real}]

    asyncio.run(main())

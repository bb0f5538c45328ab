"""Blocking clients run coroutines on short-lived event loops."""

import asyncio
import socket
import ssl
from contextlib import suppress
from pathlib import Path

import aiohttp
import pytest

from tests.harness.replication.certificates import files, issued, master
from trimast.net.client import coroutine_thread
from trimast.net.client.coroutine_thread import run_in_thread
from trimast.net.client.grpc_addresses import fetch_http_addresses
from trimast.net.errors import NoLeader

LOOKUPS = 30
"""About every second cancelled call completes only after its event loop has been closed."""


def test_a_call_that_outlives_its_loop_causes_no_traceback(
    caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(coroutine_thread, "OVERRUN_MAX_S", 0)
    with socket.create_server(("127.0.0.1", 0)) as frozen:
        address = f"127.0.0.1:{frozen.getsockname()[1]}"
        for _ in range(LOOKUPS):
            lookup = fetch_http_addresses([address], None, timeout_s=60)
            with suppress(NoLeader):
                run_in_thread(lookup, timeout_s=0.01)
    assert "Event loop is closed" not in caplog.text


def test_errors_of_other_callbacks_are_logged(caplog: pytest.LogCaptureFixture) -> None:
    def fail() -> None:
        raise RuntimeError("Event loop is closed")

    async def schedule_failure() -> None:
        asyncio.get_running_loop().call_soon(fail)
        await asyncio.sleep(0)

    run_in_thread(schedule_failure(), timeout_s=60)
    assert "Event loop is closed" in caplog.text


def test_a_cancelled_https_request_leaves_no_socket(tmp_path: Path) -> None:
    """A command that asks all masters cancels its other requests when one has responded."""
    tls = files(tmp_path, issued(master("m1")))
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tls.certificate, tls.key)
    client = socket.socket()

    async def cancel_request(server: socket.socket) -> socket.socket:
        connector = aiohttp.TCPConnector(ssl=False, socket_factory=lambda _address: client)
        async with aiohttp.ClientSession(connector=connector) as session:
            url = f"https://127.0.0.1:{server.getsockname()[1]}"
            request = asyncio.ensure_future(session.get(url))
            accepted, _ = await asyncio.to_thread(server.accept)
            await asyncio.to_thread(accepted.recv, 1)
            request.cancel()
            await asyncio.wait([request])
        return accepted

    with (
        client,
        context.wrap_socket(socket.create_server(("127.0.0.1", 0)), server_side=True) as server,
        run_in_thread(cancel_request(server), timeout_s=60),
    ):
        assert client.fileno() == -1

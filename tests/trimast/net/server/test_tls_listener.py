"""The listener that limits unfinished TLS handshakes."""

import asyncio
import socket
from collections.abc import Awaitable, Callable

import pytest

from trimast.net.errors import CannotListen
from trimast.net.server.tls_listener import TlsListener

Story = Callable[[TlsListener, int, list[bool]], Awaitable[None]]


def tell(story: Story, *, pending_max: int = 9) -> None:
    """Run the story against a server that echoes one message."""

    async def main() -> None:
        served: list[bool] = []

        async def serve(connection: socket.socket) -> None:
            served.append(True)
            loop = asyncio.get_running_loop()
            with connection:
                await loop.sock_sendall(connection, await loop.sock_recv(connection, 100))

        port = TlsListener("gRPC", serve, pending_max)
        try:
            await story(port, port.start("127.0.0.1", 0), served)
        finally:
            await port.stop()

    asyncio.run(main())


async def ask(number: int, message: bytes) -> bytes:
    """Send a message and return the whole response."""
    reader, writer = await asyncio.open_connection("127.0.0.1", number)
    writer.write(message)
    try:
        return await reader.read()
    except ConnectionResetError:
        return b""
    finally:
        writer.close()


def test_only_tls_is_served() -> None:
    async def story(_port: TlsListener, number: int, served: list[bool]) -> None:
        assert await ask(number, b"GET /") == b""
        assert await ask(number, b"\x16\x03\x01") == b"\x16\x03\x01"
        assert served == [True]

    tell(story)


def test_idle_clients_do_not_keep_others_out() -> None:
    async def story(_port: TlsListener, number: int, _served: list[bool]) -> None:
        first, *others = [await asyncio.open_connection("127.0.0.1", number) for _ in range(3)]
        assert await first[0].read() == b"", "the oldest makes room"
        assert await ask(number, b"\x16") == b"\x16"
        for _, writer in (first, *others):
            writer.close()

    tell(story, pending_max=2)


def test_a_port_in_use_is_named() -> None:
    async def story(port: TlsListener, number: int, _served: list[bool]) -> None:
        with pytest.raises(CannotListen, match=f"127.0.0.1:{number} for gRPC: address already in"):
            port.start("127.0.0.1", number)

    tell(story)

"""An agent refuses a running launcher of an incompatible version, and gives it no orders."""

import asyncio
import os
from pathlib import Path

import pytest

from trimast.agent.launcher import messages as msg
from trimast.agent.launcher.server import LOCK_NAME, lock_directory
from trimast.agent.launcher.wire import SOCKET_NAME, to_frame
from trimast.agent.runtime.launcher_link import LauncherLink, LauncherUnusable


@pytest.mark.parametrize(
    ("response", "problem"),
    [
        (to_frame(msg.Greeting(msg.VERSION + 1, os.getpid())), "has protocol version 2"),
        (b"", "closed the connection during the handshake"),
    ],
    ids=["another version", "another format"],
)
def test_an_incompatible_launcher_is_refused(tmp_path: Path, response: bytes, problem: str) -> None:
    hello = to_frame(msg.Hello())
    received: set[bytes] = set()

    async def launcher(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        received.add(await reader.read(1 << 16))
        writer.write(response)
        writer.close()

    async def connect() -> None:
        async with await asyncio.start_unix_server(launcher, tmp_path / SOCKET_NAME):
            link = LauncherLink(tmp_path, on_report=lambda _: None, on_open=lambda _: None)
            await link.open()

    lock = lock_directory(str(tmp_path))
    with pytest.raises(LauncherUnusable, match=rf"{os.getpid()}\) {problem}.*--recover cleanup"):
        asyncio.run(connect())
    os.close(lock)
    assert received == {hello}
    assert {path.name for path in tmp_path.iterdir()} <= {LOCK_NAME, SOCKET_NAME, "log", "shortage"}

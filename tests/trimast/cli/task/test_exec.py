"""The command line in a terminal, connected to one on an agent."""

import asyncio
import os
import sys
from collections.abc import Awaitable, Callable

import pytest
from aiohttp import web

from tests.harness.clients.command import ROOT
from trimast.agent.launcher.terminal import set_size
from trimast.cli.errors import Failed
from trimast.cli.task.exec import _run
from trimast.net.client.http_peer import HttpPeer
from trimast.net.server.http_server import HttpServer, new_application

CLIENT = (
    "import asyncio, fcntl, os, sys, termios; "
    "os.setsid(); fcntl.ioctl(0, termios.TIOCSCTTY, 0);"
    "from trimast.cli.task.exec import use_terminal;"
    "from trimast.net.client.http_peer import HttpPeer;"
    "print(asyncio.run(use_terminal(HttpPeer(sys.argv[1]), '/')))"
)


def with_client(
    story: Callable[[web.WebSocketResponse, int], Awaitable[None]] | None,
) -> tuple[int, str]:
    """Runs the story with the agent's end of the connection and the user's terminal. Returns the
    exit code and output of the client. Without a story, the agent denies access."""

    async def page(request: web.Request) -> web.StreamResponse:
        if story is None:
            return web.json_response({"error": "the task belongs to bob"}, status=403)
        agent = web.WebSocketResponse()
        await agent.prepare(request)
        await story(agent, terminal)
        await agent.close()
        return agent

    async def main() -> int:
        app = new_application()
        app.router.add_get("/", page)
        server = HttpServer(app, host="127.0.0.1", port=0)
        await server.start()
        client = await asyncio.create_subprocess_exec(
            *(sys.executable, "-P", "-c", CLIENT, server.address),
            env={**os.environ, "PYTHONPATH": str(ROOT)},
            stdin=end,
            stdout=end,
            stderr=end,
        )
        os.close(end)
        code = await client.wait()
        await server.stop()
        return code

    terminal, end = os.openpty()
    set_size(terminal, 7, 70)
    try:
        return asyncio.run(main()), os.read(terminal, 65536).decode()
    finally:
        os.close(terminal)


def test_keys_and_sizes_are_sent_and_output_is_shown() -> None:
    async def story(agent: web.WebSocketResponse, terminal: int) -> None:
        assert await agent.receive_json() == {"rows": 7, "columns": 70}
        await agent.send_bytes(b"hello\r\n")
        os.write(terminal, b"\x03x")  # Ctrl-C is sent to the other side.
        assert await agent.receive_bytes() == b"\x03x"
        set_size(terminal, 8, 80)
        assert await agent.receive_json() == {"rows": 8, "columns": 80}
        await agent.send_json({"exit_code": 3})

    assert with_client(story) == (0, "hello\r\n{'exit_code': 3}\r\n")


def test_ctrl_p_ctrl_q_detaches() -> None:
    async def story(agent: web.WebSocketResponse, terminal: int) -> None:
        await agent.receive_json()
        await agent.send_bytes(b"> ")
        os.write(terminal, b"\x10")
        os.write(terminal, b"a\x10\x11")
        assert [message.data async for message in agent] in ([], [b"\x10a"])

    code, shown = with_client(story)
    assert (code, shown) == (0, "> {}\r\n")


def test_a_refusal_is_an_error() -> None:
    async def story(agent: web.WebSocketResponse, terminal: int) -> None:
        await agent.send_json({"error": "no such task"})

    code, shown = with_client(story)
    assert code == 1
    assert "the agent refused: no such task" in shown


def test_a_denial_is_reported_with_its_reason() -> None:
    code, shown = with_client(None)
    assert code == 1
    assert "the agent returned 403: the task belongs to bob" in shown


def test_a_session_that_is_cut_is_no_success() -> None:
    async def story(agent: web.WebSocketResponse, terminal: int) -> None:
        await agent.receive_json()

    code, shown = with_client(story)
    assert code == 1
    assert "lost the connection to the agent" in shown


def test_a_stream_that_is_cut_does_not_claim_that_the_agent_is_unreachable() -> None:
    async def page(request: web.Request) -> web.StreamResponse:
        await request.read()
        response = web.StreamResponse()
        await response.prepare(request)
        assert request.transport is not None
        request.transport.close()
        return response

    async def main() -> None:
        app = new_application()
        app.router.add_post("/", page)
        server = HttpServer(app, host="127.0.0.1", port=0)
        await server.start()
        try:
            await _run(HttpPeer(server.address), "/", ("true",), has_stdin=False)
        finally:
            await server.stop()

    with pytest.raises(Failed, match="exit code is unknown"):
        asyncio.run(main())

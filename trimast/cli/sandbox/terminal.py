"""Connects the user's terminal to one on an agent."""

import asyncio
import contextlib
import json
import os
import signal
import sys
import termios
import tty
from collections.abc import Iterator
from typing import Any, Final

import aiohttp

from trimast.cli.failing import Failed, InvalidUsage
from trimast.edge.http_peer import HttpPeer

CONNECT_TIMEOUT_S: Final = 10.0
PIECE_BYTES: Final = 4096
DETACH_KEYS: Final = b"\x10\x11"
"""Ctrl-P Ctrl-Q, as in docker."""


async def use_terminal(
    server: HttpPeer, path: str, command: tuple[str, ...] | None = None
) -> dict[str, Any]:
    """Relay the terminal until the agent closes it or the user detaches.

    Args:
        command: the command to run, or None to attach to the running task.

    Returns:
        The agent's last message.

    Raises:
        Failed: the connection was lost, or the agent refused the request.
    """
    if not (sys.stdin.isatty() and sys.stdout.isatty()):
        raise InvalidUsage("stdin and stdout must be a terminal")
    timeout = aiohttp.ClientTimeout(total=None, sock_connect=CONNECT_TIMEOUT_S)
    try:
        async with (
            aiohttp.ClientSession(timeout=timeout) as session,
            session.ws_connect(server.url(path), max_msg_size=0, **server.options) as agent,
        ):
            first = {} if command is None else {"command": command}
            with _raw_mode():  # Enter raw mode before the other side can prompt for input.
                await agent.send_str(json.dumps(first | _size()))
                last = await _connect(agent)
    except (aiohttp.ClientError, OSError) as error:
        raise Failed(f"lost the connection to the agent at {server}: {error}") from error
    if "error" in last:
        raise Failed(f"the agent refused: {last['error']}")
    return last


async def _connect(agent: aiohttp.ClientWebSocketResponse) -> dict[str, Any]:
    loop = asyncio.get_running_loop()
    resizing: set[asyncio.Task[None]] = set()

    def on_resized() -> None:
        task = asyncio.create_task(agent.send_str(json.dumps(_size())))
        resizing.add(task)
        task.add_done_callback(resizing.discard)

    loop.add_signal_handler(signal.SIGWINCH, on_resized)
    showing = asyncio.create_task(_forward_output(agent))
    typing = asyncio.create_task(_forward_input(agent))
    try:
        await asyncio.wait({showing, typing}, return_when=asyncio.FIRST_COMPLETED)
        return showing.result() if showing.done() else {}
    finally:
        loop.remove_signal_handler(signal.SIGWINCH)
        for task in (showing, typing):
            task.cancel()
        await asyncio.gather(showing, typing, return_exceptions=True)


async def _forward_output(agent: aiohttp.ClientWebSocketResponse) -> dict[str, Any]:
    last: dict[str, Any] = {}
    async for message in agent:
        if message.type is aiohttp.WSMsgType.BINARY:
            sys.stdout.buffer.write(message.data)
            sys.stdout.buffer.flush()
        elif message.type is aiohttp.WSMsgType.TEXT:
            last = json.loads(message.data)
    return last


async def _forward_input(agent: aiohttp.ClientWebSocketResponse) -> None:
    """Forward keystrokes until the user detaches."""
    keys: asyncio.Queue[bytes] = asyncio.Queue()
    loop, stdin = asyncio.get_running_loop(), sys.stdin.fileno()
    loop.add_reader(stdin, lambda: keys.put_nowait(os.read(stdin, PIECE_BYTES)))
    kept = b""
    try:
        while data := await keys.get():
            data = kept + data
            if DETACH_KEYS in data:
                return
            # Hold back the first detach key, since the second may follow.
            kept = data[-1:] if data.endswith(DETACH_KEYS[:1]) else b""
            if typed := data.removesuffix(kept):
                await agent.send_bytes(typed)
    finally:
        loop.remove_reader(stdin)


def _size() -> dict[str, int]:
    size = os.get_terminal_size(sys.stdout.fileno())
    return {"rows": size.lines, "columns": size.columns}


@contextlib.contextmanager
def _raw_mode() -> Iterator[None]:
    """Put the terminal in raw mode, so that all keys, including Ctrl-C, are forwarded."""
    before = termios.tcgetattr(sys.stdin)
    tty.setraw(sys.stdin)
    try:
        yield
    finally:
        termios.tcsetattr(sys.stdin, termios.TCSADRAIN, before)

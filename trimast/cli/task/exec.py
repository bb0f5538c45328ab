"""`trimast task exec` and `attach`: run a command in a task, or connect to its terminal."""

import asyncio
import base64
import contextlib
import json
import os
import signal
import sys
import termios
import tty
from collections.abc import AsyncIterator, Iterator
from typing import Any, Final
from urllib.parse import quote

import aiohttp
import click

from trimast.cli.completion import complete_task
from trimast.cli.connection import Target, masters_options, resolve_masters
from trimast.cli.errors import Failed, InvalidUsage, cli_errors, run_async
from trimast.cli.task.lookup import framework_option, locate_task
from trimast.jobs.description import check_description
from trimast.net.client.http_peer import HttpPeer
from trimast.net.client.sessions import create_session
from trimast.process.background_tasks import BackgroundTasks

PIECE_BYTES: Final = 32 * 1024
LINE_BYTES_MAX: Final = 256 * 1024
CONNECT_TIMEOUT_S: Final = 10.0


@click.command("exec")
@click.argument("task_id")
@masters_options
@framework_option
@click.option("-i", "--stdin", "has_stdin", is_flag=True, help="Pass stdin to the command.")
@click.option("-t", "--tty", "has_terminal", is_flag=True, help="Give the command a terminal.")
@click.argument("command", nargs=-1, required=True, type=click.UNPROCESSED, metavar="-- CMD ...")
def execute(
    task_id: str,
    target: Target,
    framework_id: str,
    has_stdin: bool,
    has_terminal: bool,
    command: tuple[str, ...],
) -> None:
    """Run a command in a running task, and return its exit code.

    It runs in the task's sandbox, cgroup and namespaces, with its user and environment, and is
    killed when trimast exits. The agent must allow it with --allow-exec. For a shell, use --tty:

        trimast task exec --tty TASK -- bash
    """
    with cli_errors():
        check_description({"command": command})
    masters = resolve_masters(target, waits=True)
    row, agent = locate_task(masters, task_id, framework_id)
    path = f"/exec/{quote(row['framework_id'], safe='')}/{quote(row['id'], safe='')}"
    try:
        if has_terminal:
            code = _print(run_async(lambda: use_terminal(agent, path, command))) or 0
        else:
            code = run_async(lambda: _run(agent, path, command, has_stdin))
    except KeyboardInterrupt:
        code = 130
    sys.exit(code)


async def _run(agent: HttpPeer, path: str, command: tuple[str, ...], has_stdin: bool) -> int:
    timeout = aiohttp.ClientTimeout(total=None, sock_connect=CONNECT_TIMEOUT_S)
    body = _body(command, has_stdin)
    try:
        async with (
            create_session(timeout=timeout, read_bufsize=LINE_BYTES_MAX) as session,
            session.post(agent.url(path), data=body, **agent.options) as response,
        ):
            if response.status != 200:
                raise Failed(f"the agent returned {response.status}: {await _detail(response)}")
            async for line in response.content:
                code = _print(json.loads(line))
                if code is not None:
                    return code
    except aiohttp.ClientPayloadError:
        pass  # The command has started. An agent also ends the stream when access is withdrawn.
    except (aiohttp.ClientError, OSError, ValueError) as error:
        raise Failed(f"the agent at {agent} cannot be reached: {error}") from error
    raise Failed("lost the connection to the agent; the command's exit code is unknown")


async def _body(command: tuple[str, ...], has_stdin: bool) -> AsyncIterator[bytes]:
    yield json.dumps({"command": command}).encode() + b"\n"
    if not has_stdin:
        return
    try:
        reader = asyncio.StreamReader()
        protocol = asyncio.StreamReaderProtocol(reader)
        await asyncio.get_running_loop().connect_read_pipe(lambda: protocol, sys.stdin)
        while data := await reader.read(PIECE_BYTES):
            yield data
    except ValueError:
        # A regular file can be read without blocking for long.
        while data := await asyncio.to_thread(sys.stdin.buffer.read, PIECE_BYTES):
            yield data


def _print(document: dict[str, Any]) -> int | None:
    """Print the output in a message, or return the exit code if the message contains one."""
    if "exit_code" in document:
        return int(document["exit_code"])
    if "signal" in document:
        return 128 + int(document["signal"])
    for name, stream in (("stdout", sys.stdout), ("stderr", sys.stderr)):
        if name in document:
            stream.buffer.write(base64.b64decode(document[name]))
            stream.buffer.flush()
    return None


async def _detail(response: aiohttp.ClientResponse) -> str:
    text = await response.text(errors="replace")
    try:
        return str(json.loads(text)["error"])
    except ValueError, KeyError, TypeError:
        return text[:200]


@click.command("attach")
@click.argument("task_id", shell_complete=complete_task)
@masters_options
@framework_option
def attach(task_id: str, target: Target, framework_id: str) -> None:
    """Connect to the terminal of a running task. Ctrl-P Ctrl-Q detaches.

    The task must have been started with a terminal (`tty_info`). For other tasks, use `trimast task
    logs`, or open a shell with `trimast task exec --tty`.
    """
    masters = resolve_masters(target, waits=True)
    row, agent = locate_task(masters, task_id, framework_id)
    path = f"/attach/{quote(row['framework_id'], safe='')}/{quote(row['id'], safe='')}"
    run_async(lambda: use_terminal(agent, path))


TERMINAL_CHUNK_BYTES: Final = 4096
DETACH_KEYS: Final = b"\x10\x11"
"""Ctrl-P Ctrl-Q, as in docker."""


async def use_terminal(
    server: HttpPeer, path: str, command: tuple[str, ...] | None = None
) -> dict[str, Any]:
    """Relay the terminal until the agent closes it or the user detaches.

    Args:
        command: The command to run, or None to attach to the running task.

    Returns:
        The agent's last message.

    Raises:
        Failed: The connection was lost, or the agent refused the request.
    """
    if not (sys.stdin.isatty() and sys.stdout.isatty()):
        raise InvalidUsage("stdin and stdout must be a terminal")
    timeout = aiohttp.ClientTimeout(total=None, sock_connect=CONNECT_TIMEOUT_S)
    try:
        async with (
            create_session(timeout=timeout) as session,
            _open_socket(session, server, path) as agent,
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


@contextlib.asynccontextmanager
async def _open_socket(
    session: aiohttp.ClientSession, server: HttpPeer, path: str
) -> AsyncIterator[aiohttp.ClientWebSocketResponse]:
    url = server.url(path)
    try:
        async with session.ws_connect(url, max_msg_size=0, **server.options) as agent:
            yield agent
    except aiohttp.WSServerHandshakeError as error:
        # The error lacks the body of the response, which has the reason.
        async with session.get(url, **server.options) as response:
            raise Failed(f"the agent returned {error.status}: {await _detail(response)}") from None


async def _connect(agent: aiohttp.ClientWebSocketResponse) -> dict[str, Any]:
    loop = asyncio.get_running_loop()
    resizing = BackgroundTasks()

    def on_resized() -> None:
        resizing.add(asyncio.create_task(agent.send_str(json.dumps(_size()))))

    loop.add_signal_handler(signal.SIGWINCH, on_resized)
    showing = asyncio.create_task(_forward_output(agent))
    typing = asyncio.create_task(_forward_input(agent))
    try:
        await asyncio.wait({showing, typing}, return_when=asyncio.FIRST_COMPLETED)
        if showing.done():
            return showing.result()
        typing.result()  # Keystrokes that cannot be sent are an error, and no detach.
        return {}
    finally:
        loop.remove_signal_handler(signal.SIGWINCH)
        for task in (showing, typing):
            task.cancel()
        await asyncio.gather(showing, typing, return_exceptions=True)


async def _forward_output(agent: aiohttp.ClientWebSocketResponse) -> dict[str, Any]:
    """Return the message with which the agent ends each session, or raise ConnectionError."""
    async for message in agent:
        if message.type is aiohttp.WSMsgType.BINARY:
            sys.stdout.buffer.write(message.data)
            sys.stdout.buffer.flush()
        elif message.type is aiohttp.WSMsgType.TEXT:
            last: dict[str, Any] = json.loads(message.data)
            return last
    raise ConnectionError("the agent has stopped, or your access to the task has ended")


async def _forward_input(agent: aiohttp.ClientWebSocketResponse) -> None:
    """Forward keystrokes until the user detaches."""
    keys: asyncio.Queue[bytes] = asyncio.Queue()
    loop = asyncio.get_running_loop()
    stdin = sys.stdin.fileno()
    loop.add_reader(stdin, lambda: keys.put_nowait(os.read(stdin, TERMINAL_CHUNK_BYTES)))
    kept = b""
    try:
        while data := await keys.get():
            data = kept + data
            if DETACH_KEYS in data:
                return
            # Hold back the first detach key, since the second may follow.
            kept = b""
            if data.endswith(DETACH_KEYS[:1]):
                kept = data[-1:]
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

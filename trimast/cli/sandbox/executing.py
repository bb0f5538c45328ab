"""`trimast task exec`: runs a command in a task's sandbox."""

import asyncio
import base64
import json
import sys
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any, Final
from urllib.parse import quote

import aiohttp
import click

from trimast.cli.connecting import masters_options, resolve_masters
from trimast.cli.failing import Failed, cli_errors, run_async
from trimast.cli.sandbox.finding import framework_option, locate_task
from trimast.cli.sandbox.terminal import use_terminal
from trimast.edge.http_peer import HttpPeer
from trimast.jobs.description import check_description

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
    master: str | None,
    folder: Path | None,
    timeout_s: float,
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
    masters = resolve_masters(master, folder, timeout_s)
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
            aiohttp.ClientSession(timeout=timeout, read_bufsize=LINE_BYTES_MAX) as session,
            session.post(agent.url(path), data=body, **agent.options) as response,
        ):
            if response.status != 200:
                raise Failed(f"the agent returned {response.status}: {await _detail(response)}")
            async for line in response.content:
                code = _print(json.loads(line))
                if code is not None:
                    return code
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
    except (ValueError, KeyError, TypeError):
        return text[:200]

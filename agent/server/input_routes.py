"""Passes the input of `trimast run` to the stdin or the terminal of a task.

`POST /stdin/<framework>/<task>?offset=N&eof=1` has a chunk of input as its body. The response
`{"received": N, "closed": false}` gives the offset at which to continue, and says whether the task
takes no more input. `POST /stdin/<framework>/<task>/terminal?rows=N&columns=N` types its body into
the task's terminal, and sets the size of the terminal.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from aiohttp import web

from trimast.agent.runtime.terminals import Terminals
from trimast.agent.server.exec_routes import NO_TERMINAL, ExecChecks, ExecRefused
from trimast.auth.access_log import record_run
from trimast.model.ids import LaunchId
from trimast.net.server.http_server import json_error

WAIT_S: Final = 5.0
"""How long a request waits for a task that does not read its input."""
TERMINAL_CHUNK_BYTES: Final = 32 * 1024


class InputHandler:
    """The handler of the input endpoints."""

    def __init__(self, checks: ExecChecks, terminals: Terminals) -> None:
        self._checks = checks
        self._terminals = terminals

    def mount(self, app: web.Application) -> None:
        path = "/stdin/{framework_id}/{task_id}"
        app.router.add_post(path, self._serving(self._write))
        app.router.add_post(f"{path}/terminal", self._serving(self._type))

    def _serving(
        self, serve: Callable[[web.Request, LaunchId, bytes], Awaitable[tuple[int, bool]]]
    ) -> Callable[[web.Request], Awaitable[web.Response]]:
        async def handle(request: web.Request) -> web.Response:
            data = await request.read()
            try:
                task, _ = self._checks.require_running_task(request, needs_exec=bool(data))
                if data and not _parse_number(request, "offset"):
                    record_run(f"send input to task {task.key.task_id} of {task.key.framework_id}")
                received, is_closed = await serve(request, LaunchId(task.key, task.fence), data)
            except ExecRefused as error:
                return json_error(error.status, str(error))
            return web.json_response({"received": received, "closed": is_closed})

        return handle

    async def _write(self, request: web.Request, launch: LaunchId, data: bytes) -> tuple[int, bool]:
        offset = _parse_number(request, "offset")
        is_last = bool(_parse_number(request, "eof"))
        try:
            async with asyncio.timeout(WAIT_S):
                receipt = await self._terminals.send_input(launch, offset, data, is_last=is_last)
        except OSError, EOFError:  # This includes the timeout. The client repeats the chunk.
            return offset, False
        if receipt is None:
            raise ExecRefused(409, "the task does not take input, or has just terminated")
        return receipt

    async def _type(self, request: web.Request, launch: LaunchId, data: bytes) -> tuple[int, bool]:
        offset = _parse_number(request, "offset")
        rows, columns = (min(_parse_number(request, name), 9_999) for name in ("rows", "columns"))
        terminal = await self._terminals.attach(launch)
        if terminal is None:
            raise ExecRefused(409, NO_TERMINAL)
        data = data[:TERMINAL_CHUNK_BYTES]
        try:
            if rows and columns:
                terminal.resize(rows, columns)
            await terminal.write(data)
            async with asyncio.timeout(WAIT_S):
                await terminal.finish()
        except OSError:
            pass  # The task has terminated, or will read the input later.
        finally:
            terminal.close()
        return offset + len(data), False


def _parse_number(request: web.Request, name: str) -> int:
    text = request.query.get(name, "0")
    if not (text.isascii() and text.isdecimal() and len(text) <= 18):
        raise ExecRefused(400, f"{name} must be a whole number, not {text[:40]!r}")
    return int(text)

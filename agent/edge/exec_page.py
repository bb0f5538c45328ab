"""`POST /exec/<framework>/<task>`: runs a command in a task, with the task's user and cgroup.

The request body is a line of JSON, {"command": ["program", ...]}, followed by the command's input.
The response has a line of JSON for each chunk of output, {"stdout": base64} or {"stderr": base64},
and a last line with {"exit_code": n} or {"signal": n}. The command is killed if the client
disconnects.
"""

import asyncio
import base64
import contextlib
import errno
import json
import os
import shlex
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import Any, Final

import structlog
from aiohttp import ClientError, web
from aiohttp.http_exceptions import HttpProcessingError

from agent.edge.containerizer.executing import ExecFailed, ExecOrder, ExecProcess, ExecProcesses
from agent.edge.exec_checks import ExecChecks, ExecRefused
from agent.held.task import Task
from trimast.edge.access.access_log import note_run
from trimast.edge.access.client_calls import ClientCalls, usable_limit
from trimast.edge.access.principal import current_principal
from trimast.edge.http_server import json_error
from trimast.model.ids import LaunchId

log = structlog.get_logger()

CONCURRENT_COMMANDS_MAX: Final = 16
CHUNK_BYTES: Final = 32 * 1024
COMMAND_TIMEOUT_S: Final = 10.0
DISCONNECT_POLL_S: Final = 0.5
NOT_FOUND: Final = 127
NOT_RUN: Final = 126
"""The exit codes that shells use for a command that is not found or cannot be executed."""


class BadCommand(ValueError):
    """The command is malformed. The message describes a valid request."""


class ExecHandler:
    """The handler of the exec endpoint.

    Args:
        count: Called with "ran" or "not_run" for each command.
    """

    def __init__(
        self, checks: ExecChecks, exec_processes: ExecProcesses, count: Callable[[str], None]
    ) -> None:
        self._checks = checks
        self._exec_processes = exec_processes
        self._count = count
        self._running = 0
        self._clients = ClientCalls(CONCURRENT_COMMANDS_MAX // 2)

    def mount(self, app: web.Application) -> None:
        handler = self._clients.limiting(self._exec)
        app.router.add_post("/exec/{framework_id}/{task_id}", handler)

    async def _exec(self, request: web.Request) -> web.StreamResponse:
        if self._running >= usable_limit(current_principal(), CONCURRENT_COMMANDS_MAX):
            return json_error(
                503, f"the limit of {CONCURRENT_COMMANDS_MAX} commands at a time is reached"
            )
        try:
            task, sandbox = self._checks.require_exec_target(request)
        except ExecRefused as error:
            return json_error(error.status, str(error))
        self._running += 1
        try:
            command = await _read_command(request)
            return await self._run(request, task, command, sandbox)
        except BadCommand as error:
            return json_error(400, str(error))
        finally:
            self._running -= 1

    async def _run(
        self, request: web.Request, task: Task, command: list[str], sandbox: Path
    ) -> web.StreamResponse:
        """Run the command and stream its output. Raises BadCommand."""
        note_run(describe_command(task, command))
        launch = LaunchId(task.key, task.fence)
        order = ExecOrder(launch, command[0], command, sandbox, has_pipes=True)
        try:
            process = await self._exec_processes.start(order)
        except ExecFailed as failure:
            self._count("not_run")
            if failure.is_program:
                return await _report_exec_failure(request, command[0], failure)
            return json_error(503, f"the command cannot run: {failure}")
        self._count("ran")
        log.info("command_run", **task.key._asdict(), program=command[0], pid=process.pid)
        try:
            return await _stream_process(
                request, process, lambda: self._exec_processes.signal(process)
            )
        finally:
            await self._exec_processes.end(process)


async def _read_command(request: web.Request) -> list[str]:
    try:
        async with asyncio.timeout(COMMAND_TIMEOUT_S):
            document: Any = json.loads(await request.content.readline())
    except (ValueError, RecursionError, HttpProcessingError, ClientError, TimeoutError) as error:
        raise BadCommand(f"the first line must be a JSON object: {error}") from None
    return parse_command(document)


def parse_command(document: Any) -> list[str]:
    """Return the command in a JSON request. Raises BadCommand."""
    parts: Any = document.get("command") if isinstance(document, dict) else None
    if not isinstance(parts, list) or not all(isinstance(part, str) for part in parts):
        parts = []
    command: list[str] = parts
    if not command or not command[0] or any("\0" in part for part in command):
        raise BadCommand('the request must begin with {"command": ["program", "argument", ...]}')
    return command


def describe_command(task: Task, command: Sequence[str]) -> str:
    """Describe a command for the access log."""
    return f"run in task {task.key.task_id} of {task.key.framework_id}: {shlex.join(command)}"


async def _stream_process(
    request: web.Request, process: ExecProcess, kill: Callable[[], None]
) -> web.StreamResponse:
    response = web.StreamResponse(headers={"Content-Type": "application/x-ndjson"})
    tasks: list[asyncio.Task[Any]] = []
    pipes = process.pipes
    assert pipes is not None
    try:
        await response.prepare(request)
        outputs = [
            asyncio.create_task(_pump(pipes.stdout, "stdout", response)),
            asyncio.create_task(_pump(pipes.stderr, "stderr", response)),
        ]
        feeding = asyncio.create_task(_feed(request, pipes.stdin))
        disconnected = asyncio.create_task(_wait_for_disconnect(request))
        tasks = [*outputs, feeding, disconnected]
        waited: list[asyncio.Future[Any]] = [process.ended, disconnected]
        await asyncio.wait(waited, return_when=asyncio.FIRST_COMPLETED)
        kill()
        await asyncio.wait([process.ended])
        await asyncio.gather(*outputs)
        await response.write(_json_line(exit_status_document(process.ended.result())))
        await response.write_eof()
    except (OSError, ClientError):
        pass  # The client has disconnected.
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
    return response


async def _report_exec_failure(
    request: web.Request, program: str, failure: ExecFailed
) -> web.StreamResponse:
    """Report a command that could not be executed, as a shell does."""
    response = web.StreamResponse(headers={"Content-Type": "application/x-ndjson"})
    await response.prepare(request)
    text = f"{program}: {os.strerror(failure.errno)}\n".encode("utf-8", "replace")
    await response.write(_json_line({"stderr": base64.b64encode(text).decode()}))
    code = NOT_FOUND if failure.errno == errno.ENOENT else NOT_RUN
    await response.write(_json_line(exit_status_document(code)))
    await response.write_eof()
    return response


async def _pump(source: asyncio.StreamReader, name: str, response: web.StreamResponse) -> None:
    while data := await source.read(CHUNK_BYTES):
        await response.write(_json_line({name: base64.b64encode(data).decode()}))


async def _feed(request: web.Request, target: asyncio.StreamWriter) -> None:
    # The command may exit without reading its input.
    with contextlib.suppress(OSError, ClientError):
        while data := await request.content.readany():
            target.write(data)
            await target.drain()
    target.close()


async def _wait_for_disconnect(request: web.Request) -> None:
    while request.transport is not None and not request.transport.is_closing():  # noqa: ASYNC110
        await asyncio.sleep(DISCONNECT_POLL_S)


def exit_status_document(code: int) -> dict[str, int]:
    return {"signal": -code} if code < 0 else {"exit_code": code}


def _json_line(document: dict[str, Any]) -> bytes:
    return json.dumps(document).encode() + b"\n"

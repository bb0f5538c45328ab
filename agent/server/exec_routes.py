"""Runs commands in tasks and attaches terminals to them, over HTTP and WebSockets.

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
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, Protocol

import structlog
from aiohttp import ClientError, WSMsgType, web
from aiohttp.http_exceptions import HttpProcessingError

from trimast.agent.core.state import AgentState
from trimast.agent.core.tasks.task import Phase, Task
from trimast.agent.runtime.exec import ExecFailed, ExecOrder, ExecProcess, ExecProcesses
from trimast.agent.runtime.terminals import Terminals
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.auth.access_log import record_refused, record_run
from trimast.auth.principal import current_principal
from trimast.model.ids import FrameworkId, LaunchId, TaskId, TaskKey
from trimast.net.relay import run_until_first_done
from trimast.net.server.call_limits import ClientCalls, usable_limit
from trimast.net.server.http_server import JSON_LINES, is_client_connected, json_error
from trimast.process.fair_slots import NoFreeSlot


class ExecRefused(Exception):
    """An exec or attach request is refused. The message gives the reason and any remedy."""

    def __init__(self, status: int, reason: str) -> None:
        super().__init__(reason)
        self.status = status


class ExecChecks:
    """The preconditions of exec and attach requests.

    Args:
        is_allowed: False to refuse all requests.
        in_container: Returns whether a task runs in a container, which a command cannot enter.
    """

    def __init__(
        self,
        state: AgentState,
        sandboxes: Sandboxes,
        *,
        is_allowed: bool,
        in_container: Callable[[TaskKey, int], bool] = lambda key, fence: False,
    ) -> None:
        self._state = state
        self._sandboxes = sandboxes
        self._is_allowed = is_allowed
        self._in_container = in_container

    def require_running_task(
        self, request: web.Request, *, needs_exec: bool = True
    ) -> tuple[Task, Path]:
        """Return the task that the request path names, and its sandbox. Raises ExecRefused.

        Args:
            needs_exec: False for a request that cannot make the task run anything.
        """
        reason = None
        if needs_exec and not self._is_allowed:
            reason = "this agent's --allow-exec does not permit commands in tasks"
        elif "Origin" in request.headers:
            reason = "web pages must not run commands in tasks"
        if reason is not None:
            record_refused(f"{request.method} {request.path}", reason)
            raise ExecRefused(403, reason)
        names = request.match_info
        key = TaskKey(FrameworkId(names["framework_id"]), TaskId(names["task_id"]))
        task = self._state.tasks.get(key)
        sandbox = self._sandboxes.find(key)
        if task is None or sandbox is None or task.phase is not Phase.RUNNING:
            raise ExecRefused(404, "no such task runs on this agent")
        return task, sandbox

    def require_exec_target(self, request: web.Request) -> tuple[Task, Path]:
        """Like `require_running_task`, but also require that commands can run in the task."""
        task, sandbox = self.require_running_task(request)
        if self._in_container(task.key, task.fence):
            reason = "the task runs in a container: use podman exec on its machine"
            raise ExecRefused(409, reason)
        if task.metadata.executor_id is not None:
            reason = (
                f"the task has no process of its own: executor {task.metadata.executor_id} runs it"
            )
            raise ExecRefused(409, reason)
        if task.is_paused:
            raise ExecRefused(409, "the task is paused, and the command would be paused, too")
        return task, sandbox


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
        self._clients = ClientCalls(pool_size=CONCURRENT_COMMANDS_MAX)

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
        record_run(describe_command(task, command))
        order = ExecOrder(task.process, command[0], command, sandbox, has_pipes=True)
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
            return await stream_process(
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
    parts: Any = None
    if isinstance(document, dict):
        parts = document.get("command")
    if not isinstance(parts, list) or not all(isinstance(part, str) for part in parts):
        parts = []
    command: list[str] = parts
    if not command or not command[0] or any("\0" in part for part in command):
        raise BadCommand('the request must begin with {"command": ["program", "argument", ...]}')
    return command


def describe_command(task: Task, command: Sequence[str]) -> str:
    """Describe a command for the access log."""
    return f"run in task {task.key.task_id} of {task.key.framework_id}: {shlex.join(command)}"


async def stream_process(
    request: web.Request, process: ExecProcess, kill: Callable[[], None]
) -> web.StreamResponse:
    """Connect a command to a request until it exits, and kill it if the client disconnects."""
    response = web.StreamResponse(headers={"Content-Type": JSON_LINES})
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
        disconnected = asyncio.create_task(wait_for_disconnect(request))
        tasks = [*outputs, feeding, disconnected]
        waited: list[asyncio.Future[Any]] = [process.ended, disconnected]
        await asyncio.wait(waited, return_when=asyncio.FIRST_COMPLETED)
        kill()
        await asyncio.wait([process.ended])
        await asyncio.gather(*outputs)
        await response.write(_json_line(exit_status_document(process.ended.result())))
        await response.write_eof()
    except OSError, ClientError:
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
    response = web.StreamResponse(headers={"Content-Type": JSON_LINES})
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


async def wait_for_disconnect(request: web.Request) -> None:
    while is_client_connected(request):  # noqa: ASYNC110
        await asyncio.sleep(DISCONNECT_POLL_S)


def exit_status_document(code: int) -> dict[str, int]:
    if code < 0:
        return {"signal": -code}
    return {"exit_code": code}


def _json_line(document: dict[str, Any]) -> bytes:
    return json.dumps(document).encode() + b"\n"


# WebSocket endpoints for terminals.
#
# `/attach/<framework>/<task>` attaches to a task's terminal, and `/exec/<framework>/<task>` runs a
# command in the task.
#
# Binary messages are input and output. The client sends its size as {"rows": n, "columns": n}; for
# a command, the first message also has "command": ["program", ...]. The last message of a command
# is
# {"exit_code": n} or {"signal": n}. A refusal is {"error": reason}, because WebSocket clients
# cannot read the body of an HTTP error.

ATTACHED_MAX: Final = 32
FIRST_MESSAGE_TIMEOUT_S: Final = 10.0
LAST_OUTPUT_S: Final = 5.0
"""How long to wait for output after a command exits: background processes may keep writing."""
NO_TERMINAL: Final = (
    "the task has no terminal: see its output with `trimast task logs`, or run a command in it with"
    " `trimast task exec --tty`"
)


LastMessage = Mapping[str, int | str]


class AnyTerminal(Protocol):
    async def read(self) -> bytes:
        """Return the next output, or b"" at EOF."""

    async def write(self, data: bytes) -> None:
        """Write input to the terminal. Raises OSError."""

    def resize(self, rows: int, columns: int) -> None: ...


class TerminalHandler:
    """The handler of the terminal endpoints.

    Args:
        count: Called with "ran" or "not_run" for each command.
    """

    def __init__(
        self,
        checks: ExecChecks,
        terminals: Terminals,
        exec_processes: ExecProcesses,
        count: Callable[[str], None],
    ) -> None:
        self._checks = checks
        self._terminals = terminals
        self._exec_processes = exec_processes
        self._count = count
        self._attached = 0
        self._clients = ClientCalls(pool_size=ATTACHED_MAX)

    def mount(self, app: web.Application) -> None:
        for path, serve in (("attach", self._attach), ("exec", self._exec)):
            app.router.add_get(f"/{path}/{{framework_id}}/{{task_id}}", self._with_limit(serve))

    def _with_limit(
        self, serve: Callable[[web.Request, web.WebSocketResponse], Awaitable[LastMessage]]
    ) -> Callable[[web.Request], Awaitable[web.StreamResponse]]:
        async def handle(request: web.Request) -> web.StreamResponse:
            client = web.WebSocketResponse()
            if not client.can_prepare(request):
                return json_error(426, "this address expects a WebSocket")
            await client.prepare(request)
            self._attached += 1
            try:
                if self._attached > usable_limit(current_principal(), ATTACHED_MAX):
                    reason = f"the limit of {ATTACHED_MAX} open terminals is reached"
                    raise ExecRefused(503, reason)
                with self._clients.counting(current_principal()):
                    last = await serve(request, client)
            except (ExecRefused, NoFreeSlot) as error:
                last = {"error": str(error)}
            finally:
                self._attached -= 1
            with suppress(OSError, ClientError):
                await client.send_str(json.dumps(last))
                await client.close()
            return client

        return handle

    async def _attach(self, request: web.Request, client: web.WebSocketResponse) -> LastMessage:
        """Attach the client to the task's terminal. Raises ExecRefused."""
        task, _ = self._checks.require_running_task(request)
        record_run(f"attach to the terminal of task {task.key.task_id} of {task.key.framework_id}")
        terminal = await self._terminals.attach(LaunchId(task.key, task.fence))
        if terminal is None:
            raise ExecRefused(409, NO_TERMINAL)
        log.info("terminal_attached", **task.key._asdict())
        try:
            await _connect(client, terminal)
        finally:
            terminal.close()
        return {}

    async def _exec(self, request: web.Request, client: web.WebSocketResponse) -> LastMessage:
        """Read a command from the client and run it in a new terminal. Raises ExecRefused."""
        task, sandbox = self._checks.require_exec_target(request)
        try:
            async with asyncio.timeout(FIRST_MESSAGE_TIMEOUT_S):
                first = json.loads(await client.receive_str())
            command = parse_command(first)
            size = int(first.get("rows", 0)), int(first.get("columns", 0))
        except (BadCommand, ValueError, TypeError, RecursionError, TimeoutError) as error:
            raise ExecRefused(400, str(error) or "the first message did not arrive") from None
        order = ExecOrder(
            LaunchId(task.key, task.fence),
            command[0],
            command,
            sandbox,
            has_pipes=True,
            has_terminal=True,
            terminal_size=size,
        )
        return await self._run(client, task, order)

    async def _run(
        self, client: web.WebSocketResponse, task: Task, order: ExecOrder
    ) -> LastMessage:
        """Run a command and return its exit status. Raises ExecRefused."""
        record_run(describe_command(task, order.arguments))
        try:
            process = await self._exec_processes.start(order)
        except ExecFailed as failure:
            self._count("not_run")
            if failure.is_program:
                reason = os.strerror(failure.errno)
            else:
                reason = str(failure)
            raise ExecRefused(503, f"{order.program}: {reason}") from None
        self._count("ran")
        log.info("command_run", **task.key._asdict(), program=order.program, pid=process.pid)
        assert process.pipes is not None
        connected = asyncio.create_task(_connect(client, process.pipes))
        try:
            waited: list[asyncio.Future[Any]] = [connected, process.ended]
            await asyncio.wait(waited, return_when=asyncio.FIRST_COMPLETED)
            if not process.ended.done():
                self._exec_processes.signal(process)  # The client has disconnected.
            await asyncio.wait({connected}, timeout=LAST_OUTPUT_S)
        finally:
            connected.cancel()
            await self._exec_processes.end(process)
        return exit_status_document(process.ended.result())


async def _connect(client: web.WebSocketResponse, terminal: AnyTerminal) -> None:
    """Forward input and output until the output ends or the client disconnects."""
    await run_until_first_done(_forward_output(client, terminal), _forward_input(client, terminal))


async def _forward_output(client: web.WebSocketResponse, terminal: AnyTerminal) -> None:
    with suppress(OSError, ClientError):
        while data := await terminal.read():
            await client.send_bytes(data)


async def _forward_input(client: web.WebSocketResponse, terminal: AnyTerminal) -> None:
    """Forward the client's input. Unknown messages are ignored: a newer client may send them."""
    async for message in client:
        with suppress(OSError, ValueError, TypeError, KeyError, RecursionError):
            if message.type is WSMsgType.BINARY:
                await terminal.write(message.data)
            elif message.type is WSMsgType.TEXT:
                size = json.loads(message.data)
                terminal.resize(int(size["rows"]), int(size["columns"]))

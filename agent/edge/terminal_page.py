"""WebSocket endpoints for terminals.

`/attach/<framework>/<task>` attaches to a task's terminal, and `/exec/<framework>/<task>` runs a
command in the task.

Binary messages are input and output. The client sends its size as {"rows": n, "columns": n}; for a
command, the first message also has "command": ["program", ...]. The last message of a command is
{"exit_code": n} or {"signal": n}. A refusal is {"error": reason}, because WebSocket clients cannot
read the body of an HTTP error.
"""

import asyncio
import json
import os
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from typing import Any, Final, Protocol

import structlog
from aiohttp import ClientError, WSMsgType, web

from agent.edge.containerizer.executing import ExecFailed, ExecOrder, ExecProcesses
from agent.edge.containerizer.terminals import Terminals
from agent.edge.exec_checks import ExecChecks, ExecRefused
from agent.edge.exec_page import BadCommand, describe_command, exit_status_document, parse_command
from agent.held.task import Task
from trimast.edge.access.access_log import note_run
from trimast.edge.access.client_calls import ClientCalls, TooManyCalls, usable_limit
from trimast.edge.access.principal import current_principal
from trimast.edge.both_ways import run_until_first_done
from trimast.edge.http_server import json_error
from trimast.model.ids import LaunchId

log = structlog.get_logger()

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
        self._clients = ClientCalls(ATTACHED_MAX // 2)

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
                    why = f"the limit of {ATTACHED_MAX} open terminals is reached"
                    raise ExecRefused(503, why)
                with self._clients.counting(current_principal()):
                    last = await serve(request, client)
            except (ExecRefused, TooManyCalls) as error:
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
        note_run(f"attach to the terminal of task {task.key.task_id} of {task.key.framework_id}")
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
        note_run(describe_command(task, order.arguments))
        try:
            process = await self._exec_processes.start(order)
        except ExecFailed as failure:
            self._count("not_run")
            why = os.strerror(failure.errno) if failure.is_program else str(failure)
            raise ExecRefused(503, f"{order.program}: {why}") from None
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

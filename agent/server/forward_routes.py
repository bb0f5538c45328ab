"""Forwards TCP connections to tasks, for `trimast job forward`.

`/forward/<framework>/<task>` is a WebSocket. Its query has either `port`, on which the task
listens, or `agent_port`, a port of the agent that leads to the task. The agent's first message is
{} once it has connected, and a `trimast.net.tunnel` follows. A refusal is {"error": reason,
"status": HTTP status}, because WebSocket clients cannot read the body of an HTTP error.
"""

import asyncio
import os
from contextlib import closing, suppress
from pathlib import Path
from typing import Final

from aiohttp import ClientError, web

from trimast.agent.core.tasks.task import Phase, Task
from trimast.agent.runtime.task_ports import PortForbidden, PortUnreachable, TaskPorts
from trimast.agent.server.exec_routes import ExecChecks, ExecRefused
from trimast.auth.access_log import record_refused, record_run
from trimast.auth.principal import current_principal
from trimast.net.relay import run_until_first_done
from trimast.net.server.call_limits import ClientCalls, usable_limit
from trimast.net.server.http_server import abort_connection, json_error
from trimast.net.tunnel import MESSAGE_BYTES_MAX, Streams, Tunnel
from trimast.process.fair_slots import NoFreeSlot

CONNECTIONS_MAX: Final = 256
USER_CONNECTIONS_MAX: Final = 64
"""This is less than the default `user_calls_max`, so that the user can still read logs."""
POLL_INTERVAL_S: Final = 1.0
LAST_DATA_S: Final = 30.0
"""How long a client may go on reading what a task has sent before it exited."""


class ForwardHandler:
    """The handler of the forward endpoint."""

    def __init__(self, checks: ExecChecks, ports: TaskPorts) -> None:
        self._checks = checks
        self._ports = ports
        self._connections = 0
        self._clients = ClientCalls(USER_CONNECTIONS_MAX, pool_size=CONNECTIONS_MAX)

    def mount(self, app: web.Application) -> None:
        app.router.add_get("/forward/{framework_id}/{task_id}", self._handle)

    async def _handle(self, request: web.Request) -> web.StreamResponse:
        client = web.WebSocketResponse(compress=False, max_msg_size=MESSAGE_BYTES_MAX)
        if not client.can_prepare(request):
            return json_error(426, "this address expects a WebSocket")
        try:
            await self._forward_within_limits(request, client)
        except ExecRefused as error:
            with suppress(OSError, ClientError):
                await client.prepare(request)
                await client.send_json({"error": str(error), "status": error.status})
        return client

    async def _forward_within_limits(
        self, request: web.Request, client: web.WebSocketResponse
    ) -> None:
        """Count the connection while it is forwarded. Raises ExecRefused."""
        principal = current_principal()
        limit = usable_limit(principal, CONNECTIONS_MAX)
        if self._connections >= limit:
            raise ExecRefused(503, f"the limit of {limit} forwarded connections is reached")
        self._connections += 1
        try:
            with self._clients.counting(principal):
                await self._forward(request, client)
        except NoFreeSlot as error:
            raise ExecRefused(429, str(error)) from None
        finally:
            self._connections -= 1

    async def _forward(self, request: web.Request, client: web.WebSocketResponse) -> None:
        # Nothing has been awaited since the owner was checked, so this is the same launch.
        task, sandbox = self._checks.require_running_task(request)
        reader, writer = await self._connect(request, task, sandbox)
        with closing(writer), suppress(OSError, ClientError):
            await client.prepare(request)
            await client.send_json({})
            tunnel = Tunnel(client, (reader, writer))
            await run_until_first_done(tunnel.run(), _wait_until_abandoned(request, task))
        abort_connection(request)  # Closing would wait for a client that does not read.

    async def _connect(self, request: web.Request, task: Task, sandbox: Path) -> Streams:
        """Connect to the requested port as the task's Unix user. Raises ExecRefused."""
        if "agent_port" in request.query:
            port = _parse_port(request.query["agent_port"])
            connect = self._ports.connect_behind
        else:
            port = _parse_port(request.query.get("port", ""))
            connect = self._ports.connect
        action = f"forward to port {port} of task {task.key.task_id} of {task.key.framework_id}"
        try:
            connection = await connect(task, port, os.stat(sandbox).st_uid)
        except PortForbidden as error:
            record_refused(action, str(error))
            raise ExecRefused(403, str(error)) from None
        except (PortUnreachable, OSError) as error:
            raise ExecRefused(502, str(error)) from None
        record_run(action)
        return await asyncio.open_connection(sock=connection)


def _parse_port(text: str) -> int:
    with suppress(ValueError):
        if 1 <= int(text) <= 65_535:
            return int(text)
    raise ExecRefused(400, "the port must be a number from 1 to 65535")


async def _wait_until_abandoned(request: web.Request, task: Task) -> None:
    """Return some time after the task or the client has gone. A blocked tunnel notices neither."""
    while task.phase is Phase.RUNNING and request.transport is not None:  # noqa: ASYNC110
        await asyncio.sleep(POLL_INTERVAL_S)
    await asyncio.sleep(LAST_DATA_S)

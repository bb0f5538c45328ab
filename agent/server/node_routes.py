"""Lets an instance of a job with `nodes` run a command in another instance of the same attempt.

The task calls `/nodes/call` of its own agent, without TLS and on loopback. That agent calls
`/nodes/run` of the other agent, whose key it pins. Both check the key of the attempt against their
own start orders, so that neither needs a leader. The request body is the input of `SERVE_COMMAND`.

`/nodes/run` responds as `/exec` does. The caller of `/nodes/call` is a shell script, so each HTTP
chunk of that response is a frame: `o` and stdout, `e` and stderr, or last `x` and the exit code.

`/nodes/files` and `/nodes/sync/ACTION` are the same pair for the exchange of files.
"""

import asyncio
import base64
import hmac
import json
import os
import time
from collections import Counter
from collections.abc import AsyncIterable, AsyncIterator, Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from functools import partial
from typing import Final

from aiohttp import ClientError, ClientTimeout, web
from aiohttp.http_exceptions import HttpProcessingError

from trimast.agent.auth.guard import (
    NODE_CALL_PATH,
    NODE_FILES_PATH,
    NODE_RUN_PATH,
    NODE_SYNC_PATH,
    AgentAccess,
)
from trimast.agent.core.state import AgentState
from trimast.agent.core.tasks.task import Phase, Task
from trimast.agent.runtime.exec import ExecFailed, ExecOrder, ExecProcesses
from trimast.agent.runtime.node_files import ExchangeFailed
from trimast.agent.runtime.nodes import SERVE_COMMAND
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.agent.server.exec_routes import ExecRefused, stream_process, wait_for_disconnect
from trimast.agent.server.node_exchanges import NodeExchange
from trimast.auth.access_log import record_refused, record_run
from trimast.auth.principal import RulesMissing, Unidentified, acting_for
from trimast.model.ids import JOBS, LaunchId, TaskId, TaskKey
from trimast.model.jobs.gangs import NODE_KEY
from trimast.model.jobs.info import InstanceId, task_id_of
from trimast.net.client.http_peer import HttpPeer, detail_in
from trimast.net.client.sessions import create_session
from trimast.net.relay import run_until_first_done
from trimast.net.server.http_guard import certificate_of
from trimast.net.server.http_server import json_error
from trimast.net.tcp_keepalive import enable_keepalive

TASK_HEADER: Final = "Trimast-Task"
NODE_HEADER: Final = "Trimast-Node"
KEY_HEADER: Final = "Trimast-Node-Key"
CALLS_MAX: Final = 512
"""The open calls from and to one instance. The first node has one for each other node and step."""
START_WAIT_S: Final = 3_600.0
"""The maximum time to wait for the target instance to start."""
CONNECT_WAIT_S: Final = 30.0
RETRY_MAX_S: Final = 1.0
KEEPALIVE_IDLE_S: Final = 15
CONNECTION_FAILED: Final = 255
"""The exit code that ssh has in this case."""
_NOT_STARTED: Final = 404
_FORGET_EVERY_S: Final = 5.0
_PeerHandler = Callable[[web.Request, Task], Awaitable[web.StreamResponse]]


class NodeRoutes:
    """The handlers of these routes."""

    def __init__(
        self,
        state: AgentState,
        access: AgentAccess,
        sandboxes: Sandboxes,
        exec_processes: ExecProcesses,
    ) -> None:
        self._state = state
        self._access = access
        self._sandboxes = sandboxes
        self._exec_processes = exec_processes
        self._open_calls = Counter[TaskKey]()
        self._exchanges: dict[LaunchId, NodeExchange] = {}

    def mount(self, for_agents: web.Application, for_tasks: web.Application) -> None:
        run = partial(self._serve_peer, self._run)
        sync = partial(self._serve_peer, self._sync)
        for_agents.router.add_post(NODE_RUN_PATH, run)
        for_agents.router.add_post(f"{NODE_SYNC_PATH}/{{action:accept|offer}}", sync)
        for_tasks.router.add_post(NODE_CALL_PATH, self._call)
        for_tasks.router.add_post(NODE_FILES_PATH, self._exchange_files)

    def _authenticate(self, request: web.Request) -> Task:
        """Return the live task that a request names, if the key is right. Raises ExecRefused."""
        task_id = TaskId(request.headers.get(TASK_HEADER, ""))
        task = self._state.tasks.get(TaskKey(JOBS, task_id))
        if task is None or not task.is_live:
            raise ExecRefused(_NOT_STARTED, "its instance does not run")
        given = request.headers.get(KEY_HEADER, "").encode(errors="replace")
        keys = (secret.value for secret in task.secrets if secret.name == NODE_KEY)
        if not any(key and hmac.compare_digest(key, given) for key in keys):
            reason = "the key is not that of this attempt"
            record_refused(f"run in task {task_id} for another node", reason)
            raise ExecRefused(403, reason)
        return task

    @contextmanager
    def _counting(self, task: Task) -> Iterator[None]:
        """Count a call while it is open. Raises ExecRefused."""
        if self._open_calls[task.key] >= CALLS_MAX:
            raise ExecRefused(429, f"the limit of {CALLS_MAX} commands at a time is reached")
        self._open_calls[task.key] += 1
        try:
            yield
        finally:
            self._open_calls[task.key] -= 1
            if not self._open_calls[task.key]:
                del self._open_calls[task.key]

    async def _serve_peer(self, handler: _PeerHandler, request: web.Request) -> web.StreamResponse:
        identifier = self._access.identifier
        if identifier is None:
            return await self._admit_peer(handler, request, caller_key="")
        certificate = certificate_of(request)
        if certificate is None:
            return json_error(401, "this route needs the certificate of an agent")
        parsed = identifier.parse(certificate)
        try:
            principal = identifier.authenticate(parsed)
        except (RulesMissing, Unidentified) as reason:
            return json_error(401, str(reason))
        with acting_for(principal):
            return await self._admit_peer(handler, request, caller_key=parsed.key.hex())

    async def _admit_peer(
        self, handler: _PeerHandler, request: web.Request, caller_key: str
    ) -> web.StreamResponse:
        try:
            task = self._authenticate(request)
            if not any(agent.startswith(f"{caller_key}@") for agent in task.options.node_agents):
                reason = "the caller is not the agent of another node"
                record_refused(f"run in task {task.key.task_id} for another node", reason)
                raise ExecRefused(403, reason)
            with self._counting(task):
                return await handler(request, task)
        except ExecRefused as error:
            return json_error(error.status, str(error))
        except ExecFailed as failure:
            return json_error(503, f"the command cannot run: {failure}")

    async def _run(self, request: web.Request, task: Task) -> web.StreamResponse:
        sandbox = self._sandboxes.find(task.key, task.fence)
        if sandbox is None or task.phase is not Phase.RUNNING:
            raise ExecRefused(_NOT_STARTED, "its instance has not started")
        launch = LaunchId(task.key, task.fence)
        order = ExecOrder(launch, SERVE_COMMAND[0], [*SERVE_COMMAND], sandbox, has_pipes=True)
        record_run(f"run in task {task.key.task_id} for another node")
        return await self._stream(request, order)

    async def _sync(self, request: web.Request, task: Task) -> web.StreamResponse:
        """Accept the changes of the first node, or offer those of this one."""
        _watch_peer(request.transport)
        response = web.StreamResponse()
        try:
            exchange = self._find_exchange(task)
            if 0 not in exchange.files.unsent:
                raise ExchangeFailed("the first node begins all exchanges")
            if request.match_info["action"] == "accept":
                await exchange.apply_changes(0, request.content)
                return web.Response()
            await asyncio.to_thread(exchange.files.scan)
        except (ExchangeFailed, OSError, ValueError) as error:
            with suppress(OSError):
                await request.release()  # The sender reads no response before it has sent all.
            return json_error(409, str(error))
        with suppress(OSError):  # The other node may be gone.
            await response.prepare(request)
            async for block in exchange.read_changes(0):
                await response.write(block)
        return response

    async def _exchange_files(self, request: web.Request) -> web.StreamResponse:
        """Run the action in the first line of the body. The other lines are its arguments."""
        response = web.StreamResponse()
        try:
            task = self._authenticate(request)
            action, *arguments = os.fsdecode(await request.read()).split("\n")
            with self._counting(task):
                frames = await asyncio.shield(self._run_action(request, task, action, arguments))
        except ExecRefused as error:
            return json_error(error.status, str(error))
        with suppress(OSError):  # The task may disconnect.
            await response.prepare(request)
            for frame in frames:
                await response.write(frame)
        return response

    async def _run_action(
        self, request: web.Request, task: Task, action: str, arguments: list[str]
    ) -> list[bytes]:
        try:
            if action == "begin":
                await self._begin_exchange(task, own_paths=arguments)
            elif action == "leave" and 0 in self._find_exchange(task).files.unsent:
                await asyncio.to_thread(self._find_exchange(task).files.remove_copies)
            elif action in ("send", "fetch"):
                locate = partial(self._locate, request, task)
                exchange = self._find_exchange(task)
                await exchange.exchange(map(int, arguments), locate, is_sending=action == "send")
            else:
                raise ExchangeFailed("this node has no such action")
        except (ExchangeFailed, OSError, ValueError) as error:
            return [os.fsencode(f"etrimast: {error}\n"), b"x%d" % CONNECTION_FAILED]
        return [b"x0"]

    async def _begin_exchange(self, task: Task, own_paths: list[str]) -> None:
        launch = LaunchId(task.key, task.fence)
        sandbox = self._sandboxes.find(task.key, task.fence)
        if sandbox is None or launch in self._exchanges:
            raise ExchangeFailed("the exchange of files cannot begin again")

        def is_live() -> bool:
            present = self._state.tasks.get(launch.key)
            return present is not None and present.fence == launch.fence and present.is_live

        is_first = InstanceId.parse(task.key.task_id).number == 0
        peers = range(1, len(task.options.node_agents)) if is_first else [0]
        exchange = NodeExchange(sandbox, peers, own_paths, is_live)
        self._exchanges[launch] = exchange
        self._forget_when_finished(launch)
        await asyncio.to_thread(exchange.files.begin, is_first=is_first)

    def _forget_when_finished(self, launch: LaunchId) -> None:
        if self._exchanges[launch].is_live():
            loop = asyncio.get_running_loop()
            loop.call_later(_FORGET_EVERY_S, self._forget_when_finished, launch)
        else:
            del self._exchanges[launch]

    def _find_exchange(self, task: Task) -> NodeExchange:
        exchange = self._exchanges.get(LaunchId(task.key, task.fence))
        if exchange is None:
            raise ExchangeFailed("the agent has restarted")
        return exchange

    def _locate(
        self, request: web.Request, task: Task, node: int
    ) -> tuple[HttpPeer, dict[str, str]]:
        """Return the agent of another node, and the headers of a request for that node."""
        key, _, address = task.options.node_agents[node].partition("@")
        headers = {
            TASK_HEADER: _task_id_of_node(task, node),
            KEY_HEADER: request.headers[KEY_HEADER],
        }
        return HttpPeer(address, self._access.identity, key=key), headers

    async def _stream(self, request: web.Request, order: ExecOrder) -> web.StreamResponse:
        """Run a command until it exits, or the other node is gone. Raises ExecFailed."""
        _watch_peer(request.transport)
        process = await self._exec_processes.start(order)
        try:
            return await stream_process(
                request, process, lambda: self._exec_processes.signal(process)
            )
        finally:
            await self._exec_processes.end(process)

    async def _call(self, request: web.Request) -> web.StreamResponse:
        response = web.StreamResponse()
        try:
            task = self._authenticate(request)
            node = request.headers.get(NODE_HEADER, "")
            if node not in map(str, range(len(task.options.node_agents))):
                raise ExecRefused(400, f"{NODE_HEADER} must be the number of an instance")
            with self._counting(task), suppress(OSError):  # The task may disconnect.
                await response.prepare(request)
                relay = self._relay(request, response, task, int(node))
                await run_until_first_done(relay, wait_for_disconnect(request))
        except ExecRefused as error:
            return json_error(error.status, str(error))
        return response

    async def _relay(
        self, request: web.Request, response: web.StreamResponse, task: Task, node: int
    ) -> None:
        """Run the command on another node, and respond with its output and exit code."""
        peer, headers = self._locate(request, task, node)
        try:
            exit_code = await _run_remotely(peer, headers, request, response)
        except (ExecRefused, ClientError, HttpProcessingError, TimeoutError, ValueError) as error:
            reason = str(error) or "it does not respond"
            message = f"trimast: cannot run a command on node {node}, at {peer.address}: {reason}\n"
            await response.write(b"e" + message.encode())
            exit_code = CONNECTION_FAILED
        await response.write(b"x%d" % exit_code)


def _task_id_of_node(task: Task, node: int) -> TaskId:
    """Return the id of another instance in the attempt of a task."""
    instance_id = InstanceId.parse(task.key.task_id)
    return task_id_of(instance_id.job, node, instance_id.attempt)


async def _run_remotely(
    peer: HttpPeer, headers: dict[str, str], request: web.Request, response: web.StreamResponse
) -> int:
    """Return the exit code of a command, once its instance has started and the command has run."""
    has_started = asyncio.Event()

    async def read_input() -> AsyncIterator[bytes]:
        yield b"\n"  # aiohttp sends no headers before the body. The script ignores this line.
        await has_started.wait()  # A refused request must not use up the input.
        with suppress(OSError):
            async for data in request.content.iter_any():
                yield data

    began_s = time.monotonic()
    timeout = ClientTimeout(connect=CONNECT_WAIT_S)
    async with create_session(timeout=timeout) as session:
        while True:
            waited_s = time.monotonic() - began_s
            url = peer.url(NODE_RUN_PATH)
            async with session.post(url, headers=headers, data=read_input(), **peer.options) as run:
                if run.status == 200:
                    has_started.set()
                    _watch_peer(run.connection and run.connection.transport)
                    return await _forward_output(run.content, response)
                if run.status != _NOT_STARTED or waited_s > START_WAIT_S:
                    raise ExecRefused(run.status, detail_in(await run.read()))
            await asyncio.sleep(min(RETRY_MAX_S, 0.02 + waited_s / 10))


async def _forward_output(lines: AsyncIterable[bytes], response: web.StreamResponse) -> int:
    """Convert the response of `/nodes/run` to frames, and return the exit code."""
    async for line in lines:
        match json.loads(line):
            case {"stdout": str(data)}:
                await response.write(b"o" + base64.b64decode(data))
            case {"stderr": str(data)}:
                await response.write(b"e" + base64.b64decode(data))
            case {"exit_code": int(exit_code)}:
                return exit_code
            case {"signal": int(number)}:
                return 128 + number
            case _:
                pass  # An agent of a later release may send more.
    raise ValueError("the connection has closed")


def _watch_peer(transport: asyncio.BaseTransport | None) -> None:
    """Make the kernel close a connection if the other machine is gone."""
    if transport is not None:
        # A limit for unacknowledged data would take a slow reader for a dead peer.
        connection = transport.get_extra_info("socket")
        enable_keepalive(connection, idle_s=KEEPALIVE_IDLE_S, unacknowledged_max_ms=0)

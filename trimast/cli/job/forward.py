"""`trimast job forward`: forwards a local port to a service, wherever it runs."""

import asyncio
import time
from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack, closing, suppress
from functools import partial
from random import Random
from typing import Final, NamedTuple
from urllib.parse import quote

import aiohttp
import click

from trimast.auth.local_users import LocalUsers
from trimast.cli.completion import complete_job
from trimast.cli.connection import Target, masters_options, resolve_masters
from trimast.cli.errors import Failed, LeaderMissing, cli_errors, run_async
from trimast.cli.task.lookup import find_agent
from trimast.jobs.api import JobApi, has_finished
from trimast.model.addresses import split_host_port
from trimast.model.identity import IdentityKind
from trimast.model.jobs.info import JOBS
from trimast.net.client.http_peer import HttpPeer, detail_in
from trimast.net.client.responses import JobDetails
from trimast.net.client.sessions import create_session
from trimast.net.errors import reason_of
from trimast.net.tunnel import MESSAGE_BYTES_MAX, Streams, Tunnel
from trimast.process.background_tasks import BackgroundTasks
from trimast.process.logs import set_up_logs

LOOPBACK: Final = "127.0.0.1"
ADDRESS_TTL_S: Final = 1.0
"""How long addresses are cached. Another program may reuse the port of a terminated instance."""
CONNECT_MAX_S: Final = 3.0
HANDSHAKE_MAX_S: Final = 15.0
"""How long an agent may take to accept a tunnel and connect to its task."""
INSTANCE_WAIT_MAX_S: Final = 30.0
"""How long a connection waits for a healthy instance."""
_PAUSE_S: Final = 0.5
_FINAL_STATUSES: Final = frozenset({400, 401, 403})
_NO_PORT: Final = "has no allocated port: name the port of its server, as in --to 8888"
_READY_STATES: Final = frozenset({"running", "healthy"})

FindAgent = Callable[[str, str], HttpPeer]
"""Returns the agent for a task id and an agent id. Raises Failed."""


@click.command()
@click.argument("name", shell_complete=complete_job)
@click.option(
    "--port",
    type=click.IntRange(0, 65_535),
    default=0,
    help="The local port.  [default: any free port]",
)
@click.option(
    "--to",
    "task_port",
    type=click.IntRange(1, 65_535),
    help="The port on which the instances listen.  [default: their $PORT]",
)
@masters_options
def forward(name: str, port: int, task_port: int | None, target: Target) -> None:
    """Forward a port on 127.0.0.1 to a service, until interrupted.

    Each connection goes to a healthy instance through the HTTP port of its agent, so the server may
    listen on 127.0.0.1. You need the permission to run commands in the job's tasks. Only processes
    of this Unix user and of root can use the local port.
    """
    masters = resolve_masters(target, waits=True)

    async def run() -> None:
        with masters.jobs() as client:
            await ServicePort(client, name, partial(find_agent, masters), task_port).serve(port)

    run_async(run)


class _Instance(NamedTuple):
    """A ready instance. Its `address` is the `host:port` of its first port, if it has ports."""

    task_id: str
    agent_id: str
    address: str = ""


class _NotConnected(Exception):
    """An instance was not reached. `status` is the HTTP status that describes the reason."""

    def __init__(self, status: int, reason: str) -> None:
        super().__init__(reason)
        self.status = status


class ServicePort:
    """A local port that leads to the instances of a job.

    Args:
        task_port: The port on which the instances listen; None for their first port.
    """

    def __init__(
        self, client: JobApi, name: str, find_agent: FindAgent, task_port: int | None = None
    ) -> None:
        self._client = client
        self._name = name
        self._find_agent = find_agent
        self._task_port = task_port
        self._users = LocalUsers()
        self._random = Random()
        self._refresh_lock = asyncio.Lock()
        self._refreshed_s = 0.0
        self._instances: Sequence[_Instance] = ()
        self._agents: dict[str, HttpPeer] = {}

    async def serve(self, port: int) -> None:
        """Forward connections forever. Raises Failed if the job or the port is unusable."""
        shown = await asyncio.to_thread(self._client.show, self._name)
        self._name = shown["job"]["name"]  # `last` may be another job later.
        if has_finished(shown["job"]):
            raise Failed(f"{self._name} has finished")
        if self._task_port is None and _find_without_ports(shown):
            raise Failed(f"{self._name} {_NO_PORT}")
        for row in shown["instances"]:
            # Agents that are known now can be reached while there is no leader.
            if row["agent_http"]:
                self._agents[row["agent_id"]] = self._client.api.peer(
                    row["agent_http"], IdentityKind.AGENT, row.get("agent_key")
                )
        set_up_logs("warning", as_json=False)  # For warnings about other Unix users.
        timeout = aiohttp.ClientTimeout(total=None, sock_connect=CONNECT_MAX_S)
        async with create_session(timeout=timeout) as session:
            await self._check_permission(session)
            await self._listen(session, port)

    async def _check_permission(self, session: aiohttp.ClientSession) -> None:
        """Raise Failed if an agent refuses this user. Other problems may pass, and are ignored."""
        instances = await self._find_instances()
        if not instances:
            return
        with suppress(_NotConnected, aiohttp.ClientError, OSError):
            agent = await self._locate_agent(instances[0])
            url = agent.url(self._format_path(instances[0]))
            # The request is no WebSocket, so the agent checks it without connecting to the task.
            async with (
                asyncio.timeout(CONNECT_MAX_S),
                session.get(url, **agent.options) as response,
            ):
                if response.status in (401, 403):
                    raise Failed(f"{self._name}: {detail_in(await response.read())}")

    async def _listen(self, session: aiohttp.ClientSession, port: int) -> None:
        connections = BackgroundTasks()

        def on_connected(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            connections.add(asyncio.create_task(self._accept(session, reader, writer)))

        try:
            server = await asyncio.start_server(on_connected, LOOPBACK, port)
        except OSError as error:
            reason = f"cannot listen on {LOOPBACK}:{port}: {reason_of(error)}"
            raise Failed(f"{reason}; choose another --port") from error
        port = server.sockets[0].getsockname()[1]
        click.echo(f"{self._name} is at {LOOPBACK}:{port}; stop with Ctrl-C", err=True)
        try:
            # After Ctrl-C, `serve_forever` would wait for the connections that a browser keeps.
            await asyncio.Future()
        finally:
            server.close()
            await connections.close()

    async def _accept(
        self,
        session: aiohttp.ClientSession,
        reader: asyncio.StreamReader,
        writer: asyncio.StreamWriter,
    ) -> None:
        with closing(writer):
            if self._users.refusal_on("forward", writer.transport) is None:
                await self._forward_to_any(session, (reader, writer))

    async def _forward_to_any(self, session: aiohttp.ClientSession, local: Streams) -> None:
        """Forward a connection to a ready instance. While none accepts it, print the reason."""
        deadline_s = time.monotonic() + INSTANCE_WAIT_MAX_S
        reported: set[int] = set()
        while time.monotonic() < deadline_s:
            instances = await self._find_instances()
            failures: dict[int, str] = {}
            for instance in self._random.sample(instances, len(instances)):
                try:
                    await self._forward(session, instance, local)
                except _NotConnected as error:
                    failures[error.status] = f"{instance.task_id}: {error}"
                else:
                    return
            for status in failures.keys() - reported:
                click.echo(f"trimast: {failures[status]}", err=True)
                reported.add(status)
            if failures and failures.keys() <= _FINAL_STATUSES:
                return
            await asyncio.sleep(_PAUSE_S)
        click.echo(f"trimast: no instance of {self._name} is reachable", err=True)

    async def _forward(
        self, session: aiohttp.ClientSession, instance: _Instance, local: Streams
    ) -> None:
        """Forward a connection until it closes. Raises _NotConnected before it reads any data."""
        agent = await self._locate_agent(instance)
        try:
            async with asyncio.timeout(HANDSHAKE_MAX_S):
                tunnel = await _open_tunnel(session, agent, self._format_path(instance))
        except (aiohttp.ClientError, OSError) as error:
            self._agents.pop(instance.agent_id, None)  # It may have a new address or key.
            reason = str(error) or "timed out"
            raise _NotConnected(503, f"the agent at {agent} cannot be reached: {reason}") from None
        await Tunnel(tunnel, local).run()

    def _format_path(self, instance: _Instance) -> str:
        path = f"/forward/{JOBS}/{quote(instance.task_id, safe='')}"
        if self._task_port is not None:
            return f"{path}?port={self._task_port}"
        if not instance.address:
            raise _NotConnected(400, f"it {_NO_PORT}")
        _, agent_port = split_host_port(instance.address)
        return f"{path}?agent_port={agent_port}"

    async def _locate_agent(self, instance: _Instance) -> HttpPeer:
        if instance.agent_id not in self._agents:
            try:
                self._agents[instance.agent_id] = await asyncio.to_thread(
                    self._find_agent, instance.task_id, instance.agent_id
                )
            except Failed as error:
                raise _NotConnected(503, str(error)) from None
        return self._agents[instance.agent_id]

    async def _find_instances(self) -> Sequence[_Instance]:
        async with self._refresh_lock:
            if time.monotonic() - self._refreshed_s >= ADDRESS_TTL_S:
                try:
                    with cli_errors():
                        self._instances = await asyncio.to_thread(self._query_instances)
                except LeaderMissing:
                    pass  # Instances keep running while there is no leader.
                except Failed as error:
                    self._instances = ()
                    click.echo(f"trimast: {error}", err=True)
                self._refreshed_s = time.monotonic()
            return self._instances

    def _query_instances(self) -> list[_Instance]:
        # During a rolling update, only the addresses name the outgoing task that still serves.
        addresses = self._client.addresses(self._name)
        if not addresses:
            return _find_without_ports(self._client.show(self._name))
        return [_Instance(row["task_id"], row["agent_id"], row["address"]) for row in addresses]


def _find_without_ports(shown: JobDetails) -> list[_Instance]:
    return [
        _Instance(row["task_id"], row["agent_id"])
        for row in shown["instances"]
        if row["state"] in _READY_STATES and not row["ports"]
    ]


async def _open_tunnel(
    session: aiohttp.ClientSession, agent: HttpPeer, path: str
) -> aiohttp.ClientWebSocketResponse:
    """Return a WebSocket that leads to the task.

    Raises:
        _NotConnected: The agent has refused the request, or has not reached the task.
        aiohttp.ClientError, OSError: The agent was not reached.
    """
    url = agent.url(path)
    async with AsyncExitStack() as on_failure:
        try:
            tunnel: aiohttp.ClientWebSocketResponse = await on_failure.enter_async_context(
                session.ws_connect(url, max_msg_size=MESSAGE_BYTES_MAX, **agent.options)
            )
        except aiohttp.WSServerHandshakeError:
            # The error lacks the body of the response, which has the reason.
            async with session.get(url, **agent.options) as response:
                refusal = response.status, detail_in(await response.read())
            raise _NotConnected(*refusal) from None
        first_message = await tunnel.receive()
        if first_message.type is not aiohttp.WSMsgType.TEXT:
            raise ConnectionResetError("it has closed the connection")
        outcome = first_message.json()
        if "error" in outcome:
            raise _NotConnected(outcome["status"], outcome["error"])
        on_failure.pop_all()
    return tunnel

"""A local port leads through the real route of an agent to the server of a task."""

import asyncio
import os
import socket
import struct
import subprocess
import sys
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import AsyncExitStack, asynccontextmanager, closing, suppress
from pathlib import Path
from random import Random
from typing import Any, cast

import aiohttp
import pytest
from aiohttp import web
from msgspec.structs import replace

from tests.harness.agent.one_agent import AGENT, new_agent
from tests.harness.clients.fake_jobs import a_job, an_instance, details
from trimast.agent.core.tasks.task import Phase, Task, TaskMetadata
from trimast.agent.launcher.proc_stat import START_TICKS, stat_of
from trimast.agent.runtime.task_ports import TaskPorts
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.agent.server import forward_routes
from trimast.agent.server.exec_routes import ExecChecks
from trimast.auth.connection_owner import ConnectionOwners
from trimast.cli.errors import Failed
from trimast.cli.job import forward as subject
from trimast.cli.job.forward import LOOPBACK, ServicePort
from trimast.jobs.api import JobApi
from trimast.local.lifecycle import free_ports
from trimast.model.ids import LaunchId, TaskId, TaskKey
from trimast.model.jobs.info import JOBS
from trimast.net.client.http_peer import HttpPeer
from trimast.net.errors import NoLeader
from trimast.net.server.http_server import HttpServer, json_error, new_application
from trimast.net.tunnel import Streams

Respond = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]
MACHINE_ADDRESS = "127.0.0.9"
needs_root = pytest.mark.skipif(os.geteuid() != 0, reason="only root can act for other users")


async def shout(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    """Respond once the client has sent EOF."""
    writer.write((await reader.read()).upper())


async def greet(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
    writer.write(b"hi\n")
    await reader.read()


async def find_main_pids(launched: Mapping[LaunchId, int]) -> dict[LaunchId, int]:
    return dict(launched)


class Site:
    """The service `web` with its agent and its local port. It also acts as the masters."""

    def __init__(self, directory: Path, capsys: pytest.CaptureFixture[str]) -> None:
        self.cleanup = AsyncExitStack()
        self.shown = details(a_job())
        self.ready: list[dict[str, str]] = []
        self.has_leader = True
        self.printed = ""
        self.sandboxes = Sandboxes(directory)
        self.app = new_application()
        self.agent = HttpServer(self.app, host=LOOPBACK, port=0)
        self._state = new_agent().state
        self._state.address = MACHINE_ADDRESS
        self._capsys = capsys
        self._port = 0

    def show(self, _name: str) -> dict[str, Any]:
        return self.shown

    def addresses(self, _name: str) -> list[dict[str, str]]:
        if not self.has_leader:
            raise NoLeader("no master leads")
        return self.ready

    def add_task(self, port: int) -> Task:
        """Make a new task with this port the only ready instance."""
        key = TaskKey(JOBS, TaskId(f"web.0.{len(self._state.tasks)}"))
        metadata = TaskMetadata(resources=f"ports:[{port}-{port}]")
        self._state.tasks[key] = Task(key, 7, Phase.RUNNING, metadata=metadata)
        self.sandboxes.create(AGENT, key, 7)
        self.ready = [{"task_id": key.task_id, "agent_id": AGENT, "address": f"{LOOPBACK}:{port}"}]
        return self._state.tasks[key]

    def add_task_without_ports(self) -> Task:
        task = self.add_task(0)
        task.metadata = TaskMetadata()
        self.ready = []
        self.shown["instances"] = [an_instance(state="running", task_id=task.key.task_id)]
        return task

    async def listen(self, respond: Respond = shout, host: str = LOOPBACK) -> int:
        async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            with closing(writer), suppress(OSError, asyncio.CancelledError):
                await respond(reader, writer)

        # A port that the kernel picks for one address may be in use on another.
        [port] = free_ports(1, Random())
        server = await asyncio.start_server(serve, host, port)
        self.cleanup.callback(server.close)
        return port

    def create_port(self, to: int | None = None) -> ServicePort:
        return ServicePort(cast(JobApi, self), "web", lambda *_: HttpPeer(self.agent.address), to)

    async def start(
        self, *, to: int | None = None, has_route: bool = True, is_allowed: bool = True
    ) -> None:
        if has_route:
            checks = ExecChecks(self._state, self.sandboxes, is_allowed=is_allowed)
            ports = TaskPorts(self._state, find_main_pids)
            forward_routes.ForwardHandler(checks, ports).mount(self.app)
        await self.agent.start()
        self.cleanup.push_async_callback(self.agent.stop)
        serving = asyncio.create_task(self.create_port(to).serve(0))
        self.cleanup.push_async_callback(asyncio.wait, [serving])
        self.cleanup.callback(serving.cancel)
        await self.wait_for_message("web is at ")
        self._port = int(self.printed.partition(f"{LOOPBACK}:")[2].partition(";")[0])

    async def wait_for_message(self, text: str) -> None:
        while text not in self.printed:
            await asyncio.sleep(0.001)
            self.printed += self._capsys.readouterr().err

    @asynccontextmanager
    async def connect(self) -> AsyncIterator[Streams]:
        reader, writer = await asyncio.open_connection(LOOPBACK, self._port)
        with closing(writer):
            yield reader, writer

    async def request(self, data: bytes = b"hello") -> bytes:
        async with self.connect() as (reader, writer):
            writer.write(data)
            writer.write_eof()
            try:
                return await reader.read()
            except ConnectionError:  # Nobody has read the request.
                return b""

    def run(self, story: Callable[[], Awaitable[None]]) -> None:
        async def main() -> None:
            async with self.cleanup, asyncio.timeout(30):
                await story()

        asyncio.run(main())


@pytest.fixture
def site(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> Site:
    monkeypatch.setattr(subject, "ADDRESS_TTL_S", 0)
    monkeypatch.setattr(subject, "_PAUSE_S", 0.001)
    return Site(tmp_path, capsys)


def test_connections_follow_the_service(site: Site) -> None:
    async def story() -> None:
        first = site.add_task(await site.listen())
        await site.start()
        assert await site.request() == b"HELLO"
        site.has_leader = False
        assert await site.request() == b"HELLO"
        site.has_leader = True
        first.phase = Phase.ENDED
        response = asyncio.create_task(site.request())
        await site.wait_for_message("web.0.0: no such task runs on this agent")
        site.add_task(1)
        await site.wait_for_message("web.0.1: nothing listens on port 1")
        site.add_task(await site.listen(greet, MACHINE_ADDRESS))
        assert await response == b"hi\n"

    site.run(story)


def test_large_streams_arrive_whole(site: Site) -> None:
    async def story() -> None:
        site.add_task(await site.listen())
        await site.start()
        data = os.urandom(8 << 20)
        assert await site.request(data) == data.upper()

    site.run(story)


def test_a_server_may_finish_its_direction_first(site: Site) -> None:
    received = asyncio.Queue[bytes]()

    async def only_read(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write_eof()
        received.put_nowait(await reader.read())

    async def story() -> None:
        site.add_task(await site.listen(only_read))
        await site.start()
        async with site.connect() as (reader, writer):
            assert await reader.read() == b""
            writer.write(b"late")
        assert await received.get() == b"late"

    site.run(story)


def test_an_endless_response_stops_when_its_client_leaves(site: Site) -> None:
    has_stopped = asyncio.Event()

    async def flood(_reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with suppress(OSError):
            while True:
                writer.write(bytes(65_536))
                await writer.drain()
        has_stopped.set()

    async def story() -> None:
        site.add_task(await site.listen(flood))
        await site.start()
        async with site.connect() as (reader, _):
            await reader.readexactly(1)
        await has_stopped.wait()

    site.run(story)


def test_a_reset_does_not_look_like_the_end_of_the_response(site: Site) -> None:
    async def reset(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.readline()
        no_linger = struct.pack("ii", 1, 0)
        writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, no_linger)

    async def story() -> None:
        site.add_task(await site.listen(reset))
        await site.start()
        async with site.connect() as (reader, writer):
            writer.write(b"\n")
            with pytest.raises(ConnectionResetError):
                await reader.read()

    site.run(story)


def test_a_connection_does_not_outlive_its_task(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(forward_routes, "POLL_INTERVAL_S", 0.001)
    monkeypatch.setattr(forward_routes, "LAST_DATA_S", 0)

    async def story() -> None:
        task = site.add_task(await site.listen(greet))
        await site.start()
        async with site.connect() as (reader, _):
            await reader.readline()
            task.phase = Phase.ENDED
            with pytest.raises(ConnectionResetError):
                await reader.read()

    site.run(story)


def test_a_connection_beyond_the_limit_waits(site: Site, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(forward_routes, "CONNECTIONS_MAX", 1)

    async def story() -> None:
        site.add_task(await site.listen(greet))
        await site.start()
        async with site.connect() as (reader, _):
            await reader.readline()
            response = asyncio.create_task(site.request())
            await site.wait_for_message("the limit of 1 forwarded connections")
        assert await response == b"hi\n"

    site.run(story)


def give_process(task: Task, pid: int) -> None:
    stat = stat_of(pid)
    assert stat is not None
    task.pid = pid
    task.start_ticks = int(stat[START_TICKS])


def test_an_unallocated_port_is_reached_only_if_the_task_listens_on_it(site: Site) -> None:
    async def story() -> None:
        task = site.add_task_without_ports()
        await site.start(to=await site.listen())
        give_process(task, os.getpid())
        assert await site.request() == b"HELLO"
        task.start_ticks -= 1
        assert await site.request() == b""
        give_process(task, bystander.pid)
        assert await site.request() == b""
        await site.wait_for_message("is not a process of the task")

    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as bystander:
        site.run(story)


@pytest.mark.parametrize(("to", "message"), [(None, "--to 8888"), (1, "nothing listens on port 1")])
def test_a_job_without_ports_says_what_is_missing(site: Site, to: int | None, message: str) -> None:
    async def story() -> None:
        await site.start(to=to)
        site.add_task_without_ports()
        async with site.connect():
            await site.wait_for_message(message)

    site.run(story)


@needs_root
def test_another_user_on_the_port_of_the_task_gets_no_connection(site: Site) -> None:
    async def story() -> None:
        port = await site.listen(host=MACHINE_ADDRESS)
        site.add_task(port)
        await site.start()
        with socket.create_server((LOOPBACK, port)) as impostor:
            os.fchown(impostor.fileno(), 4711, -1)
            assert await site.request() == b"HELLO"

    site.run(story)


def give_own_network(task: Task, pid: int, *mapped_ports: tuple[int, int]) -> None:
    give_process(task, pid)
    task.metadata = replace(task.metadata, has_own_network=True, mapped_ports=mapped_ports)


def test_a_pid_on_the_network_of_the_host_leads_nowhere(site: Site) -> None:
    async def story() -> None:
        give_own_network(site.add_task(1), os.getpid())
        await site.start(to=await site.listen())
        async with site.connect():
            await site.wait_for_message("cannot enter the task's network")

    site.run(story)


@pytest.mark.parametrize("knows_mapping", [True, False])
def test_the_published_port_is_the_last_resort(site: Site, knows_mapping: bool) -> None:
    async def story() -> None:
        port = await site.listen()
        task = site.add_task(port)
        task.address = "127.0.0.2"
        mapped_ports = [(port, 80)] if knows_mapping else []
        give_own_network(task, os.getpid(), *mapped_ports)
        await site.start()
        assert await site.request() == b"HELLO"

    site.run(story)


ISOLATED_SERVER = """
import socket
from trimast.agent.launcher.namespaces import enter_new_network

enter_new_network("")
server = socket.create_server(("127.0.0.1", 80))
print(flush=True)
while True:
    with server.accept()[0] as connection:
        connection.sendall(b"inside")
"""


@needs_root
def test_a_task_is_reached_in_its_own_network_unless_its_pid_was_reused(site: Site) -> None:
    async def story() -> None:
        task = site.add_task(await site.listen(greet))
        agent_port = int(site.ready[0]["address"].rpartition(":")[2])
        give_own_network(task, server.pid, (agent_port, 80))
        await site.start()
        assert await site.request(b"") == b"inside"
        task.start_ticks -= 1
        assert await site.request(b"") == b"hi\n"

    command = [sys.executable, "-c", ISOLATED_SERVER]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as server:
        site.cleanup.callback(server.kill)
        assert server.stdout is not None
        assert server.stdout.readline()
        site.run(story)


@needs_root
def test_the_server_sees_the_user_of_the_task_and_not_root(site: Site) -> None:
    async def name_client(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        ends = writer.get_extra_info("peername"), writer.get_extra_info("sockname")
        writer.write(f"{ConnectionOwners(use_netlink=False).uid(*ends)}\n".encode())
        await reader.read()

    async def story() -> None:
        task = site.add_task(await site.listen(name_client))
        os.chown(site.sandboxes.path(AGENT, task.key, task.fence), 4711, -1)
        await site.start()
        async with site.connect() as (reader, _):
            assert await reader.readline() == b"4711\n"

    site.run(story)


def test_an_agent_without_exec_forwards_nothing(site: Site) -> None:
    async def story() -> None:
        site.add_task(await site.listen())
        await site.start(is_allowed=False)
        assert await site.request() == b""
        await site.wait_for_message("--allow-exec")

    site.run(story)


def test_web_pages_and_malformed_ports_are_refused(site: Site) -> None:
    async def story() -> None:
        port = await site.listen()
        site.add_task(port)
        await site.start()
        url = f"http://{site.agent.address}/forward/jobs/web.0.0"
        async with aiohttp.ClientSession() as session:
            async with session.ws_connect(f"{url}?port={port}", origin="http://page") as agent:
                assert (await agent.receive_json())["status"] == 403
            for query in ("", "port=0", "port=http", "agent_port=65536"):
                async with session.ws_connect(f"{url}?{query}") as agent:
                    assert (await agent.receive_json())["status"] == 400

    site.run(story)


@pytest.mark.parametrize("status", [403, 404])
def test_a_refusal_is_printed_and_not_bypassed(site: Site, status: int) -> None:
    async def refuse(_request: web.Request) -> web.Response:
        return json_error(status, "not for you")

    async def story() -> None:
        site.app.router.add_get("/forward/jobs/web.0.0", refuse)
        await site.start(has_route=False)
        site.add_task(await site.listen())
        async with site.connect():
            await site.wait_for_message("trimast: web.0.0: not for you\n")
        if status == 403:
            with pytest.raises(Failed, match="web: not for you"):
                await site.create_port().serve(0)

    site.run(story)


def test_a_service_without_an_instance_is_named(
    site: Site, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(subject, "INSTANCE_WAIT_MAX_S", 0)

    async def story() -> None:
        await site.start()
        assert await site.request() == b""
        await site.wait_for_message("trimast: no instance of web is reachable\n")

    site.run(story)


def test_a_service_without_ports_cannot_be_reached(site: Site) -> None:
    site.shown["instances"] = [an_instance(state="running")]
    with pytest.raises(Failed, match=r"web has no allocated port: .* --to 8888"):
        asyncio.run(site.create_port().serve(0))


def test_a_job_that_has_finished_cannot_be_reached(site: Site) -> None:
    site.shown = details(a_job(state="done"))
    with pytest.raises(Failed, match="web has finished"):
        asyncio.run(site.create_port().serve(0))

"""An agent's routes and its real forwarder lead connections to the instances of a service."""

import asyncio
import os
import signal
import socket
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, closing
from pathlib import Path
from random import Random

import pytest

from tests.harness.agent.job_tasks import a_job, order_for
from tests.harness.conditions import until
from tests.harness.processes import list_processes
from trimast.agent.core.effects import StartProcess
from trimast.agent.runtime.uses.routes import MODULE, ServiceRoutes
from trimast.model.agent_link import RouteService
from trimast.model.ids import AgentId, LaunchId
from trimast.model.jobs.uses import ServiceUse
from trimast.model.task import TaskInfo

DB = ServiceUse("db")
RUN = order_for(a_job(uses=["db"]))
ORDER = StartProcess(AgentId("a1"), RUN.key, RUN.fence, RUN.task, "", options=RUN.options)
LAUNCH = LaunchId(RUN.key, RUN.fence)
Handler = Callable[[asyncio.StreamReader, asyncio.StreamWriter], Awaitable[None]]


class Agent:
    """The routes of an agent with one task that uses `db`."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.followed: list[tuple[ServiceUse, ...]] = []
        self.launcher_pid = os.getpid()
        self.routes = self._open()
        self.address = ("", 0)

    def _open(self) -> ServiceRoutes:
        async def find_gateway(_task: TaskInfo) -> str:
            raise AssertionError("the task is on the host's network")

        routes = ServiceRoutes(
            self.directory,
            follow=self.followed.append,
            find_gateway=find_gateway,
            find_launcher=lambda: self.launcher_pid,
        )
        routes.open()
        return routes

    async def start_task(self) -> None:
        variables = dict((await self.routes.provide(ORDER)).task.command.environment)
        self.address = variables["DB_HOST"], int(variables["DB_PORT"])

    def resume(self) -> None:
        self.routes = self._open()
        self.routes.keep(LAUNCH)
        self.routes.drop_unknown()

    def route(self, *addresses: str) -> None:
        self.routes.update(RouteService(DB, addresses))

    def list_forwarders(self) -> list[int]:
        own = [MODULE, str(self.directory)]
        return [
            process.pid
            for process in list_processes("cmdline")
            if (process.info["cmdline"] or [])[-2:] == own
        ]

    async def ask(self, request: bytes = b"") -> bytes:
        reader, writer = await asyncio.open_connection(*self.address)
        with closing(writer):
            writer.write(request)
            writer.write_eof()
            return await reader.read()


def with_agent(story: Callable[[Agent], Awaitable[None]]) -> Callable[[Path], None]:
    async def run(directory: Path) -> None:
        agent = Agent(directory)
        assert not agent.list_forwarders()
        await agent.start_task()
        try:
            await story(agent)
        finally:
            await agent.routes.close(end=True)
        await until(lambda: not agent.list_forwarders())

    return lambda tmp_path: asyncio.run(run(tmp_path))


@asynccontextmanager
async def serving(handler: Handler) -> AsyncIterator[str]:
    async with await asyncio.start_server(handler, "127.0.0.1", 0) as server:
        yield f"127.0.0.1:{server.sockets[0].getsockname()[1]}"


def respond_as(name: bytes) -> Handler:
    async def handle(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer):
            writer.write(name + await reader.read())

    return handle


@with_agent
async def test_connections_go_in_turn_to_the_instances_that_accept(agent: Agent) -> None:
    async with serving(respond_as(b"a")) as first, serving(respond_as(b"b")) as second:
        with socket.socket() as refusing:
            refusing.bind(("127.0.0.1", 0))
            dead = f"127.0.0.1:{refusing.getsockname()[1]}"
            agent.route(dead, first, second.replace("127.0.0.1", "localhost"))
            responses = [await agent.ask() for _ in range(10)]
    assert sorted(responses[-6:]) == [b"a"] * 3 + [b"b"] * 3
    assert agent.followed == [(DB,)]


@with_agent
async def test_a_connection_waits_for_an_instance_and_keeps_all_bytes(agent: Agent) -> None:
    request = Random(1).randbytes(8 << 20)
    asking = asyncio.create_task(agent.ask(request))
    async with serving(respond_as(b"a")) as address:
        agent.route(address)
        assert await asking == b"a" + request


@with_agent
async def test_a_reset_by_the_server_is_no_end_of_file(agent: Agent) -> None:
    async def crash(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        await reader.read()
        linger = (1).to_bytes(8, "little")
        writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, linger)
        writer.transport.abort()

    async with serving(crash) as address:
        agent.route(address)
        with pytest.raises(ConnectionResetError):
            await agent.ask()


@with_agent
async def test_an_address_outlives_the_agent_and_the_forwarder(agent: Agent) -> None:
    async with serving(respond_as(b"a")) as address:
        agent.route(address)
        await agent.start_task()  # This waits until the route is on disk.
        await agent.routes.close(end=False)
        assert await agent.ask() == b"a"
        [forwarder] = agent.list_forwarders()
        os.kill(forwarder, signal.SIGKILL)
        await until(lambda: not agent.list_forwarders())
        agent.resume()
        before = agent.address
        await agent.start_task()
        assert (agent.address, await agent.ask()) == (before, b"a")
        [forwarder] = agent.list_forwarders()
        os.kill(forwarder, signal.SIGKILL)
        await until(lambda: agent.list_forwarders() not in ([], [forwarder]))


@with_agent
async def test_the_forwarder_exits_after_the_last_task(agent: Agent) -> None:
    agent.routes.forget(LAUNCH)
    await until(lambda: not agent.list_forwarders())
    assert agent.followed == [(DB,), ()]
    await agent.start_task()
    assert len(agent.list_forwarders()) == 1


@with_agent
async def test_without_an_agent_the_forwarder_exits_with_the_keeper(agent: Agent) -> None:
    script = "exec 3<&0; cat <&3 & echo $!; wait"
    pipe = asyncio.subprocess.PIPE
    keeper = await asyncio.create_subprocess_exec("sh", "-c", script, stdin=pipe, stdout=pipe)
    assert keeper.stdout is not None
    agent.launcher_pid = int(await keeper.stdout.readline())
    await agent.start_task()
    await agent.routes.close(end=False)
    await keeper.communicate(b"")
    await until(lambda: not agent.list_forwarders())

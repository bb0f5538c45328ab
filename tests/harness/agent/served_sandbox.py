"""Serves the sandbox of one task with the routes of an agent, for blocking clients."""

import asyncio
import threading
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from aiohttp import web
from aiohttp.test_utils import TestServer

from tests.harness.agent.one_agent import AGENT, KEY
from tests.harness.agent.packs import create_reader
from tests.harness.callers import authenticate_as
from trimast.agent.packs.file_routes import FilesApi
from trimast.agent.packs.files import PathLookup
from trimast.agent.packs.output_routes import OutputRoutes
from trimast.agent.sandbox.log_rotation import record_dropped
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.auth.principal import ANYBODY
from trimast.net.client.http_peer import HttpPeer
from trimast.output.agent_client import AgentClient, ConnectionPool
from trimast.output.protocol import Launch
from trimast.output.reader import Reader


class ServedSandbox:
    """A sandbox, and the routes that serve it."""

    def __init__(self, directory: Path) -> None:
        self._sandboxes = Sandboxes(directory / "slaves")
        self.path = self._sandboxes.create(AGENT, KEY, 7)
        self.held = list[Path]()
        self.app = web.Application()
        authenticate_as(self.app, ANYBODY)
        reader = create_reader(self._sandboxes)
        FilesApi(PathLookup(reader, directory)).mount(self.app)
        OutputRoutes(reader, hold=self.held.append).mount(self.app)

    def launch_again(self) -> None:
        self.path = self._sandboxes.create(AGENT, KEY, 9)

    def write(self, name: str, data: bytes, begin: int = 0) -> None:
        """Write a file as log rotation leaves it, with the output from `begin` on."""
        with (self.path / name).open("wb") as file:
            file.write(data)
            record_dropped(file.fileno(), begin)


@contextmanager
def reader_of(app: web.Application) -> Iterator[Reader]:
    """Serve an agent's routes in a thread, and yield a reader of the task `KEY`."""
    with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner:
        server = TestServer(app)
        runner.run(server.start_server())
        loop = runner.get_loop()
        thread = threading.Thread(target=loop.run_forever)
        thread.start()
        try:
            with closing(ConnectionPool()) as pool:
                agent = AgentClient(HttpPeer(f"127.0.0.1:{server.port}"), pool)
                yield Reader(
                    agent=agent, agent_id=AGENT, launch=Launch(KEY.framework_id, KEY.task_id)
                )
        finally:
            loop.call_soon_threadsafe(loop.stop)
            thread.join()
            runner.run(server.close())

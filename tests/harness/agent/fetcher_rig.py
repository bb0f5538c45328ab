"""A fetcher on a real directory, and a server that can be told to fail."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

from aiohttp import web
from msgspec.structs import replace
from prometheus_client import CollectorRegistry

from trimast.agent.launcher.messages import LaunchPhase, StartTask, TaskReport
from trimast.agent.sandbox.fetcher.fetcher import Fetcher
from trimast.agent.sandbox.fetcher.metrics import FetchMetrics
from trimast.agent.sandbox.fetcher.settings import FetchRules
from trimast.agent.sandbox.fetcher.unpacker import RunStep
from trimast.model.command import Uri
from trimast.net.grpc.content import ContentMissing
from trimast.net.server.http_server import HttpServer

RULES = FetchRules(allow_loopback=True, bytes_max=3_000_000, stall_ms=20_000)


class Server:
    """An HTTP server from which the fetcher downloads.

    Attributes:
        asked: Requested paths, in order.
        pages: Content by path.
        errors: The statuses of the next responses, by path.
        gate: `/slow` sends half of its content, and then waits for this.
    """

    def __init__(self) -> None:
        self.asked: list[str] = []
        self.pages: dict[str, bytes] = {}
        self.moved: dict[str, str] = {}
        self.errors: dict[str, list[int]] = {}
        self.gate = asyncio.Event()
        self.is_waiting = asyncio.Event()
        self.address = ""

    def uri(self, path: str, **more: Any) -> Uri:
        return Uri(f"http://{self.address}{path}", **more)

    async def respond(self, request: web.Request) -> web.StreamResponse:
        path = request.path_qs
        self.asked.append(path)
        if self.errors.get(path):
            return web.Response(status=self.errors[path].pop())
        if path in self.moved:
            return web.Response(status=302, headers={"Location": self.moved[path]})
        if path.startswith("/slow"):
            return await self._slowly(request)
        if path not in self.pages:
            return web.Response(status=404)
        if path.startswith("/chunked"):
            response = web.StreamResponse()
            await response.prepare(request)
            await response.write(self.pages[path])
            return response
        return web.Response(body=self.pages[path])

    async def _slowly(self, request: web.Request) -> web.StreamResponse:
        response = web.StreamResponse(headers={"Content-Length": "8"})
        await response.prepare(request)
        await response.write(b"half")
        self.is_waiting.set()
        await self.gate.wait()
        await response.write(b"half")
        return response


async def run_without_launcher(step: StartTask) -> TaskReport:
    process = await asyncio.create_subprocess_exec(
        *step.arguments, env=step.environment, cwd=step.directory
    )
    try:
        return TaskReport(
            step.launch,
            LaunchPhase.ENDED,
            pid=0,
            start_ticks=0,
            boot_id="",
            signal=None,
            reason="",
            mark="",
            exit_code=await process.wait(),
        )
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()


class Rig:
    def __init__(self, root: Path, server: Server, **rules: Any) -> None:
        self.registry = CollectorRegistry()
        self.server = server
        self.directory = root / "fetch"
        self.box = root / "box"
        self.box.mkdir()
        self.content: dict[str, bytes] = {}
        self.run_step: RunStep = run_without_launcher
        self.fetcher = Fetcher(
            self.directory,
            replace(RULES, **rules),
            FetchMetrics(self.registry),
            self._read,
            run_step=lambda step: self.run_step(step),
        )
        self.fetcher.open()

    async def fetch(self, *uris: Uri) -> None:
        await self.fetcher.fetch(uris, self.box, None)

    async def _read(self, sha256: str, _tried: set[str]) -> AsyncIterator[bytes]:
        """Yield the content as a master would."""
        await asyncio.sleep(0.001)  # A request lasts longer than a timer without a delay.
        if sha256 not in self.content:
            raise ContentMissing("no master has it")
        yield self.content[sha256]

    def count(self, name: str, **labels: str) -> float | None:
        return self.registry.get_sample_value(f"trimast_agent_{name}", labels)


@asynccontextmanager
async def fetching(root: Path, **rules: Any) -> AsyncIterator[Rig]:
    server = Server()
    app = web.Application()
    app.router.add_get("/{path:.*}", server.respond)
    http = HttpServer(app, host="127.0.0.1", port=0)
    await http.start()
    server.address = http.address
    rig = Rig(root, server, **rules)
    try:
        yield rig
    finally:
        server.gate.set()
        await rig.fetcher.close()
        await http.stop()

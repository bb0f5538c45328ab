"""A leader's core with its real routes, and agents with real sandboxes. Tests play the tasks."""

import asyncio
import threading
from collections.abc import Coroutine, Sequence
from pathlib import Path
from typing import Any, Final

from aiohttp import web
from msgspec.structs import replace
from prometheus_client import CollectorRegistry

from tests.harness.agent.packs import create_reader
from tests.harness.leader.job_cluster import JobCluster, an_agent
from tests.harness.leader.led_cluster import SETTINGS, WALL_OFFSET_MS
from tests.harness.master.cipher import CIPHER
from tests.harness.master.job_api import JobEdge, hold_no_file
from trimast.agent.disk.finished import FinishedSandboxes
from trimast.agent.disk.jobs import JobNeed
from trimast.agent.disk.policy import Delete, Reason
from trimast.agent.packs.output_routes import OutputRoutes
from trimast.agent.packs.sealer import Sealer
from trimast.agent.sandbox.contents import Size
from trimast.agent.sandbox.sandboxes import Sandboxes, Stage
from trimast.auth.principal import ANYBODY, Principal, acting_for
from trimast.jobs.api import JobApi
from trimast.master.api.access.handover_routes import HandoverRoutes
from trimast.master.api.cluster.agent_routes import AgentRoutes
from trimast.master.api.frameworks.task_routes import TaskRoutes
from trimast.master.api.jobs.assembly import build_job_routes
from trimast.master.api.jobs.report_routes import ReportRoutes
from trimast.master.api.jobs.volume_routes import VolumeRoutes
from trimast.master.api.results.log_routes import LogRoutes
from trimast.master.api.results.result_routes import ResultRoutes
from trimast.master.api.results.sandbox_routes import SandboxRoutes
from trimast.master.api.router import Router
from trimast.master.registry.results.needs import keeps_results_of
from trimast.master.views.history import ClusterHistory
from trimast.model.ids import AgentId, JobName, TaskId, TaskKey
from trimast.model.jobs.info import JOBS
from trimast.model.task_lifecycle import TaskState
from trimast.model.version import VERSION
from trimast.net.client.api_client import ApiClient
from trimast.net.server.http_server import HttpServer, new_application


class ServedCluster:
    """Two agents, a1 and a2, with 2 CPUs each.

    Attributes:
        user: Whom the agents take for the sender of all requests.
        caller: Whom the master takes for the sender of all requests.
        down: The agents that drop every connection.
    """

    def __init__(self, directory: Path) -> None:
        self.user: Principal = ANYBODY
        self.caller: Principal = ANYBODY
        self.down: set[AgentId] = set()
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever)
        self._thread.start()
        self._servers: list[HttpServer] = []
        self.core: Final = JobCluster()
        edge: Any = JobEdge(self.core)
        # The test applies commands in its own thread.
        self.core.on_applied = lambda: self._loop.call_soon_threadsafe(edge.changes.wake_all)
        app = new_application()
        app.router.add_get("/health", self._health)
        sandboxes = SandboxRoutes()
        app.on_cleanup.append(sandboxes.close)
        app.middlewares.append(self._identify_caller)
        reports = ReportRoutes(ClusterHistory(), lambda: self.core.now_ms + WALL_OFFSET_MS)
        routes = [
            *build_job_routes(edge.changes, hold_no_file, CIPHER),
            reports,
            AgentRoutes(),
            VolumeRoutes(),
            HandoverRoutes(),
            TaskRoutes(ClusterHistory()),
            sandboxes,
            LogRoutes(sandboxes),
            ResultRoutes(sandboxes.reads),
        ]
        Router(edge.leader_check, self.core.registry, edge, edge.changes).mount(app, routes)
        self.address: Final = self._serve(app)
        self.client: Final = JobApi(ApiClient([self.address], 5))
        self.sandboxes: dict[AgentId, Sandboxes] = {}
        self._collectors: dict[AgentId, FinishedSandboxes] = {}
        self._infos = {
            each: self._add_agent(each, directory) for each in map(AgentId, ("a1", "a2"))
        }
        for agent_id in self._infos:
            self.connect(agent_id)

    def close(self) -> None:
        self.client.api.close()
        for collector in self._collectors.values():
            collector.close()
        for server in self._servers:
            self._call(server.stop())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join()
        self._loop.close()

    def connect(self, agent_id: AgentId) -> None:
        self.down.discard(agent_id)
        self.core.connect(agent_id, self._infos[agent_id])
        self.core.wait(30)

    def lose(self, agent_id: AgentId) -> None:
        """Switch an agent off, and wait until it is unreachable."""
        self.down.add(agent_id)
        self.core.disconnect(agent_id)
        self.core.wait(SETTINGS.agent_timeout_ms + 2 * SETTINGS.tick_ms)

    def agent_of(self, task_id: str) -> AgentId:
        return next(each for each, tasks in self.core.running.items() if task_id in tasks)

    def write(self, task_id: str, **files: str) -> Path:
        """Let a running task write files, and return its sandbox."""
        agent_id = self.agent_of(task_id)
        key, fence = TaskKey(JOBS, TaskId(task_id)), self.core.running[agent_id][TaskId(task_id)]
        sandbox = self.sandboxes[agent_id].share(agent_id, key, fence)
        for name in ("stdout", "stderr"):
            (sandbox / name).touch()
        for name, text in files.items():
            (sandbox / name).write_text(text)
        return sandbox

    def finish(self, task_id: str, state: TaskState = TaskState.FINISHED, **files: str) -> Path:
        """Let a task write its id to stdout, write these files, and exit."""
        sandbox = self.write(task_id, **{"stdout": f"{task_id}\n", **files})
        self.core.end(task_id, state=state)
        return sandbox

    def collect_garbage(self, agent_id: AgentId, sandbox: Path) -> None:
        """Let the agent's collector delete a sandbox, as it does when the disk is full."""
        boxes, collector = self.sandboxes[agent_id], self._collectors[agent_id]

        async def collect() -> None:
            key = TaskKey(JOBS, TaskId(sandbox.parent.parent.name))
            record = boxes.find_record(sandbox)
            assert record is not None
            record.stage = Stage.LOG  # Nothing is sealed here.
            boxes.release(agent_id, key, int(sandbox.name))
            await asyncio.gather(*await collector.take_released(lambda _path: Size()))
            row = next(row for row in collector.list_groups(0) if row.key.record is record)  # type: ignore[attr-defined]
            await asyncio.gather(*await collector.delete([Delete(row, Reason.DISK, Size())]))

        self._call(collect())

    async def _find_running(self, launches: Sequence[tuple[JobName, int]]) -> list[JobNeed]:
        registry = self.core.registry
        return [
            JobNeed(registry.jobs.is_producing(*each), keeps_results_of(registry, *each))
            for each in launches
        ]

    @web.middleware
    async def _identify_caller(self, request: web.Request, handler: Any) -> web.StreamResponse:
        with acting_for(self.caller):
            response: web.StreamResponse = await handler(request)
            return response

    async def _health(self, _request: web.Request) -> web.Response:
        health = {"id": "m1", "leader": "m1", "term": 1, "version": VERSION}
        return web.json_response(health)

    def _add_agent(self, agent_id: AgentId, directory: Path) -> Any:
        @web.middleware
        async def identify(request: web.Request, handler: Any) -> web.StreamResponse:
            if agent_id in self.down and request.transport is not None:
                request.transport.abort()
                return web.Response()
            with acting_for(self.user):
                response: web.StreamResponse = await handler(request)
                return response

        boxes = Sandboxes(directory / agent_id)
        self.sandboxes[agent_id] = boxes
        reader = create_reader(boxes)
        sealer = Sealer(reader.store, reader.rotation)
        collector = FinishedSandboxes(boxes, sealer, self._find_running, CollectorRegistry())
        self._collectors[agent_id] = collector
        app = web.Application(middlewares=[identify])
        OutputRoutes(reader, explain_deletion=collector.deletions.explain).mount(app)
        host, _, port = self._serve(app).partition(":")
        return replace(an_agent(), hostname=host, http_port=int(port))

    def _serve(self, app: web.Application) -> str:
        server = HttpServer(app, host="127.0.0.1", port=0)
        self._call(server.start())
        self._servers.append(server)
        return server.address

    def _call(self, work: Coroutine[Any, Any, object]) -> None:
        asyncio.run_coroutine_threadsafe(work, self._loop).result()

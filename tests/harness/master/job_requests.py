"""Sends requests to the job routes of a leader's core."""

import asyncio
from collections.abc import Awaitable, Callable
from typing import Any

from aiohttp.test_utils import TestClient, TestServer

from tests.harness.callers import authenticate_as
from tests.harness.master.cipher import CIPHER
from tests.harness.master.job_api import JobEdge, hold_no_file
from trimast.auth.principal import ANYBODY
from trimast.master.api.cluster.agent_routes import AgentRoutes
from trimast.master.api.cluster.role_routes import RoleRoutes
from trimast.master.api.frameworks.task_routes import TaskRoutes
from trimast.master.api.jobs.assembly import build_job_routes
from trimast.master.api.router import Router
from trimast.master.views.history import ClusterHistory
from trimast.net.errors import DO_NOT_FORWARD
from trimast.net.server.http_server import new_application

Send = Callable[..., Awaitable[Any]]
Story = Callable[[JobEdge, Send], Awaitable[None]]


def served(story: Story) -> Callable[[], None]:
    """Turn a story into a test. `send` returns the response, with its `status` unless it is 200."""

    async def run() -> None:
        edge: Any = JobEdge()
        app = new_application()
        authenticate_as(app, ANYBODY)
        Router(edge.leader_check, edge.cluster.registry, edge, edge.changes).mount(
            app,
            [
                *build_job_routes(edge.changes, hold_no_file, CIPHER),
                AgentRoutes(),
                RoleRoutes(),
                TaskRoutes(ClusterHistory()),
            ],
        )
        async with TestClient(TestServer(app)) as client:

            async def send(request: str, body: Any = None) -> Any:
                method, path = request.split()
                response = await client.request(
                    method, path, json=body, headers=DO_NOT_FORWARD, allow_redirects=False
                )
                document = await response.json(content_type=None) or {}
                return document | ({} if response.status == 200 else {"status": response.status})

            await story(edge, send)

    return lambda: asyncio.run(run())

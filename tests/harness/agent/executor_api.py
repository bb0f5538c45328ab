"""Serves the executor API of an agent's core."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import aiohttp
from aiohttp import web

from tests.harness.agent.one_agent import on_disk
from tests.harness.agent.one_executor import agent_with_starting_executor
from trimast.agent.core.dispatch import Agent
from trimast.agent.core.effects import CloseExecutorStream, SendToExecutor
from trimast.agent.core.events import AgentEvent
from trimast.agent.mesos.executor_api import ExecutorApi
from trimast.agent.mesos.executor_streams import ExecutorStreams
from trimast.net.server.http_server import HttpServer, new_application


class Served:
    """An agent's core with only the API for executors."""

    def __init__(self, *, needs_token: bool = False, user: int | None = None) -> None:
        self.agent: Agent = agent_with_starting_executor()
        self.streams = ExecutorStreams()
        self.url = ""
        self.api = ExecutorApi(
            self.agent.state,
            self.streams,
            self.submit,
            needs_token=needs_token,
            user_of=lambda executor: user,
        )

    def submit(self, event: AgentEvent) -> None:
        effects = self.agent.handle(event, 0) + on_disk(self.agent)
        for effect in effects:
            if isinstance(effect, SendToExecutor | CloseExecutorStream):
                self.streams.perform(effect)


@asynccontextmanager
async def served(
    *, needs_token: bool = False, user: int | None = None
) -> AsyncIterator[tuple[Served, aiohttp.ClientSession]]:
    one = Served(needs_token=needs_token, user=user)
    app: web.Application = new_application()
    one.api.mount(app)
    server = HttpServer(app, host="127.0.0.1", port=0)
    await server.start()
    one.url = f"http://{server.address}/api/v1/executor"
    async with aiohttp.ClientSession() as session:
        yield one, session
        one.streams.close()
    await server.stop()

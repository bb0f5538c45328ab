"""Requests that may not run commands. `tests/integration` runs real ones."""

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer

from agent.edge.containerizer.executing import ExecProcesses
from agent.edge.exec_checks import ExecChecks
from agent.edge.exec_page import CONCURRENT_COMMANDS_MAX, ExecHandler
from agent.edge.sandbox.sandboxes import Sandboxes
from tests.agent.one_agent import AGENT, KEY, agent_with_running_task
from trimast.edge.access.principal import Principal, acting_for
from trimast.edge.http_server import HttpServer, new_application
from trimast.model.access import Grant, Level
from trimast.model.identity import IdentityKind

NO_BESIDES = ExecProcesses(lambda message: None)


def post(root: Path, path: str, *, is_allowed: bool, **headers: str) -> tuple[int, str]:
    state = agent_with_running_task().state
    boxes = Sandboxes(root, kept_max=9, age_max_ms=10**9)
    app = new_application()
    ExecHandler(ExecChecks(state, boxes, is_allowed=is_allowed), NO_BESIDES, print).mount(app)

    async def main() -> tuple[int, str]:
        server = HttpServer(app, host="127.0.0.1", port=0)
        await server.start()
        try:
            async with (
                aiohttp.ClientSession() as session,
                session.post(f"http://{server.address}{path}", headers=headers) as answer,
            ):
                return answer.status, await answer.text()
        finally:
            await server.stop()

    return asyncio.run(main())


def test_a_refusal_names_the_setting(tmp_path: Path) -> None:
    status, text = post(tmp_path, "/exec/f/t", is_allowed=False)
    assert status == 403
    assert "--allow-exec" in text


def test_requests_of_web_pages_are_refused(tmp_path: Path) -> None:
    status, text = post(tmp_path, "/exec/f/t", is_allowed=True, Origin="http://127.0.0.1:5051")
    assert (status, "web pages" in text) == (403, True)


@pytest.mark.parametrize("path", ["/exec/f/t", "/exec/f/none", "/exec/../t"])
def test_the_task_must_run_and_have_a_sandbox(tmp_path: Path, path: str) -> None:
    assert post(tmp_path, path, is_allowed=True)[0] == 404


def test_a_client_leaves_commands_for_others(tmp_path: Path) -> None:
    """It has begun many requests, and does not say which commands to run."""
    state = agent_with_running_task().state
    boxes = Sandboxes(tmp_path, kept_max=9, age_max_ms=10**9)
    boxes.create(AGENT, KEY, 7)

    @web.middleware
    async def identify(request: web.Request, handler: Any) -> web.StreamResponse:
        name = request.headers["Name"]
        with acting_for(Principal(IdentityKind.USER, name, Grant(Level.DEVELOPER))):
            answer: web.StreamResponse = await handler(request)
            return answer

    async def story() -> None:
        app = web.Application(middlewares=[identify])
        ExecHandler(ExecChecks(state, boxes, is_allowed=True), NO_BESIDES, print).mount(app)
        path = f"/exec/{KEY.framework_id}/{KEY.task_id}"
        async with TestClient(TestServer(app)) as client, asyncio.TaskGroup() as held:
            is_over = asyncio.Event()

            async def silence() -> AsyncIterator[bytes]:
                yield b" "
                await is_over.wait()

            async def status(name: str, body: Any = b"\n") -> int:
                async with client.post(path, headers={"Name": name}, data=body) as answer:
                    return answer.status

            begun = [
                held.create_task(status("ann", silence()))
                for _ in range(CONCURRENT_COMMANDS_MAX // 2)
            ]
            while await status("ann") != 429:
                pass
            assert await status("ben") == 400, "it names no command"
            is_over.set()
        assert {each.result() for each in begun} == {400}

    asyncio.run(story())

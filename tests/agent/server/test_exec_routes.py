"""Requests that may not run commands. `tests/integration` runs real ones."""

import asyncio
import json
import os
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer

from tests.harness.agent.mesos_client import TERMINAL_OF_TASK, Caller, beside_a_task
from tests.harness.agent.one_agent import AGENT, KEY, agent_with_running_task
from trimast.agent.runtime.exec import ExecProcesses
from trimast.agent.sandbox.sandboxes import Sandboxes
from trimast.agent.server.exec_routes import CONCURRENT_COMMANDS_MAX, ExecChecks, ExecHandler
from trimast.auth.principal import Principal, acting_for
from trimast.model.access import Grant, Level
from trimast.model.identity import IdentityKind
from trimast.net.server.http_server import HttpServer, new_application

NO_BESIDES = ExecProcesses(lambda message: None, Path(os.devnull))


def post(root: Path, path: str, *, is_allowed: bool, **headers: str) -> tuple[int, str]:
    state = agent_with_running_task().state
    boxes = Sandboxes(root)
    app = new_application()
    ExecHandler(ExecChecks(state, boxes, is_allowed=is_allowed), NO_BESIDES, print).mount(app)

    async def main() -> tuple[int, str]:
        server = HttpServer(app, host="127.0.0.1", port=0)
        await server.start()
        try:
            async with (
                aiohttp.ClientSession() as session,
                session.post(f"http://{server.address}{path}", headers=headers) as response,
            ):
                return response.status, await response.text()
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
    boxes = Sandboxes(tmp_path)
    boxes.create(AGENT, KEY, 7)

    @web.middleware
    async def identify(request: web.Request, handler: Any) -> web.StreamResponse:
        name = request.headers["Name"]
        with acting_for(Principal(IdentityKind.USER, name, Grant(Level.DEVELOPER))):
            response: web.StreamResponse = await handler(request)
            return response

    async def story() -> None:
        app = web.Application(middlewares=[identify])
        ExecHandler(ExecChecks(state, boxes, is_allowed=True), NO_BESIDES, print).mount(app)
        path = f"/exec/{KEY.framework_id}/{KEY.task_id}"
        async with TestClient(TestServer(app)) as client, asyncio.TaskGroup() as held:
            is_over = asyncio.Event()

            async def idle_body() -> AsyncIterator[bytes]:
                yield b" "
                await is_over.wait()

            async def status(name: str, body: Any = b"\n") -> int:
                async with client.post(path, headers={"Name": name}, data=body) as response:
                    return response.status

            begun = [
                held.create_task(status("ann", idle_body()))
                for _ in range(CONCURRENT_COMMANDS_MAX // 2)
            ]
            while await status("ann") != 429:
                pass
            assert await status("ben") == 400, "it names no command"
            is_over.set()
        assert {each.result() for each in begun} == {400}

    asyncio.run(story())


SIZE = {"rows": 9, "columns": 90}


async def shown(caller: Caller, path: str, first: dict[str, Any], *typed: bytes) -> tuple[str, Any]:
    """Returns all output, and the last message."""
    text, last = "", None
    async with caller.session.ws_connect(path) as client:
        await client.send_str(json.dumps(first))
        for data in typed:
            await client.send_bytes(data)
        async for message in client:
            if message.type is aiohttp.WSMsgType.BINARY:
                text += message.data.decode()
            else:
                last = json.loads(message.data)
    return text, last


def test_a_command_has_a_terminal() -> None:
    async def story(caller: Caller) -> None:
        line = "stty size; read line; tty -s && echo got $line; exit 3"
        first = {"command": ["sh", "-c", line], **SIZE}
        text, last = await shown(caller, "/exec/f/t", first, b"hello\n")
        assert "9 90\r\n" in text
        assert text.endswith("got hello\r\n")
        assert last == {"exit_code": 3}
        missing = await shown(caller, "/exec/f/t", {"command": ["no-such"], **SIZE})
        assert missing == ("", {"error": "no-such: No such file or directory"})

    beside_a_task(story)


def test_a_task_is_attached_to_and_runs_on_when_the_client_leaves() -> None:
    async def story(caller: Caller) -> None:
        async with caller.session.ws_connect("/attach/f/t") as client:
            assert (await client.receive_bytes()).decode().startswith("ready")
        text, last = await shown(caller, "/attach/f/t", SIZE, b"hello\n")
        assert text.startswith("ready\r\n"), "recent output comes first"
        assert text.endswith("9 90\r\ngot hello\r\n")
        assert last == {}

    beside_a_task(story, "echo ready; read line; stty size; echo got $line", TERMINAL_OF_TASK)


def test_refusals_name_the_reason() -> None:
    async def story(caller: Caller) -> None:
        for path, first, reason in (
            ("/attach/f/t", SIZE, "the task has no terminal"),
            ("/attach/f/none", SIZE, "no such task"),
            ("/exec/f/none", SIZE, "no such task"),
            ("/exec/f/t", SIZE, 'must begin with {"command"'),
            ("/exec/f/t", {"command": ["id"], "rows": "many"}, "invalid literal"),
        ):
            text, last = await shown(caller, path, first)
            assert text == ""
            assert reason in last["error"]
        async with caller.session.get("/attach/f/t") as response:
            assert response.status == 426

    beside_a_task(story)


def test_web_pages_are_refused() -> None:
    async def story(caller: Caller) -> None:
        origin = str(caller.session._base_url).rstrip("/")
        async with caller.session.ws_connect("/exec/f/t", origin=origin) as client:
            assert "web pages" in (await client.receive_json())["error"]

    beside_a_task(story)

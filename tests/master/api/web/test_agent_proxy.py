"""Files and figures of tasks, read from their agents, and passed on to browsers."""

import asyncio
import json
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from aiohttp import ClientPayloadError, web
from aiohttp.test_utils import TestClient, TestServer

from master.api.web import agent_proxy
from master.api.web.agent_proxy import DOWNLOADS_MAX, AgentProxy, AgentUnavailable, DownloadRoute
from master.registry.records import AgentRecord, AgentState, FrameworkRecord, FrameworkState
from master.registry.state import RegistryState
from trimast.auth.access_log import AccessLog
from trimast.auth.http_guard import ASKED_FROM, ON_BEHALF_OF
from trimast.auth.principal import Principal, acting_for
from trimast.model.access import Grant, Level
from trimast.model.agent import AgentInfo
from trimast.model.framework import FrameworkInfo
from trimast.model.identity import IdentityKind
from trimast.model.ids import AgentId, FrameworkId
from trimast.model.resources import NOTHING
from trimast.net.http_server import json_error, new_application

TASK = {"agent_id": "a1", "framework_id": "f", "id": "t", "path": "logs/a b.txt"}
BOX = "/frameworks/f/executors/t/latest"
DATA = bytes(range(65, 75)) * 3
"""A to J, three times."""

FRAMEWORK = FrameworkId("f")

Page = Callable[[web.Request], Awaitable[web.StreamResponse]]
Client = TestClient[Any, Any]


def owned_by(client: str) -> FrameworkRecord:
    info = FrameworkInfo("test", principal=client)
    return FrameworkRecord(FRAMEWORK, info, FrameworkState.ACTIVE, 1, 0, 0)


async def read(request: web.Request) -> web.Response:
    """As the agent does; see `files_api`."""
    assert request.query["path"] == f"{BOX}/logs/a b.txt"
    offset, length = int(request.query.get("offset", -1)), int(request.query.get("length", -1))
    if offset == -1:
        return web.json_response({"offset": len(DATA), "data": ""})
    return web.json_response({"offset": offset, "data": DATA[offset : offset + length].decode()})


async def browse(request: web.Request) -> web.Response:
    assert request.query["limit"] == "500"
    entry = {"path": f"{BOX}/logs/sub", "size": 4096, "mtime": 5, "mode": "drwxr-xr-x"}
    return web.json_response([entry], headers={"Trimast-Entries-Left-Off": "7"})


async def download(_request: web.Request) -> web.Response:
    return web.Response(body=DATA)


async def cut_off(request: web.Request) -> web.StreamResponse:
    response = web.StreamResponse(headers={"Content-Length": "1000"})
    await response.prepare(request)
    await response.write(DATA)
    assert request.transport is not None
    request.transport.abort()
    return response


async def refuse(_request: web.Request) -> web.Response:
    return json_error(404, "no such file or directory")


def with_agent(
    pages: Mapping[str, Page], test: Callable[[AgentProxy, Client], Awaitable[None]]
) -> None:
    """Run `test` with a master's client, and with an agent that has these pages."""

    async def run() -> None:
        agent = web.Application()
        for path, page in pages.items():
            agent.router.add_get(path, page)
        async with asyncio.timeout(20), TestServer(agent) as server:
            info = AgentInfo("127.0.0.1", server.port or 0, NOTHING)
            record = AgentRecord(AgentId("a1"), info, AgentState.ACTIVE, 0, 0)
            agents = AgentProxy(RegistryState(agents={AgentId("a1"): record}))
            app = new_application()
            DownloadRoute(agents).mount(app)
            app.on_cleanup.append(agents.close)
            async with TestClient(TestServer(app)) as client:
                await test(agents, client)

    asyncio.run(run())


def test_a_file_is_read_in_parts_from_its_end(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(agent_proxy, "PIECE_BYTES", 4)

    async def test(agents: AgentProxy, _client: Client) -> None:
        assert await agents.file(TASK) == {"text": "GHIJ", "begin": 26, "bytes": 30}
        assert await agents.file({**TASK, "offset": 1}) == {"text": "BCDE", "begin": 1, "bytes": 30}
        assert await agents.file({**TASK, "offset": 99}) == {"text": "", "begin": 30, "bytes": 30}

    with_agent({"/files/read": read}, test)


def test_a_directory_is_listed() -> None:
    async def test(agents: AgentProxy, _client: Client) -> None:
        entry = {"name": "sub", "bytes": 4096, "changed_at_ms": 5000, "kind": "d"}
        assert await agents.directory(TASK) == {"entries": [entry], "left_off": 7}

    with_agent({"/files/browse": browse}, test)


def test_a_launch_is_chosen_by_its_fence() -> None:
    async def of_52(request: web.Request) -> web.Response:
        assert request.query["fence"] == "52"
        return await browse(request)

    async def launches(_request: web.Request) -> web.Response:
        return web.json_response({"fences": [60, 52]})

    async def test(agents: AgentProxy, _client: Client) -> None:
        assert (await agents.directory({**TASK, "fence": 52}))["left_off"] == 7
        assert await agents.launches(TASK) == {"fences": [60, 52]}

    with_agent({"/files/browse": of_52, "/sandbox/f/t": launches}, test)


def test_errors_are_passed_on_to_the_browser() -> None:
    async def test(agents: AgentProxy, client: Client) -> None:
        with pytest.raises(AgentUnavailable, match="agent reported: no such file"):
            await agents.directory(TASK)
        with pytest.raises(AgentUnavailable, match="agent reported: "):
            await agents.usage(TASK)
        with pytest.raises(AgentUnavailable, match="no longer registered"):
            await agents.file({**TASK, "agent_id": "gone"})
        async with client.get("/download", params=TASK) as answer:
            assert (answer.status, (await answer.json())["error"]) == (
                404,
                "the agent responded with 404",
            )
        async with client.get("/download", params={"id": "t"}) as answer:
            why = json.loads(await answer.text())["error"]
            assert (answer.status, why) == (
                400,
                "missing query parameters: agent_id, framework_id, path",
            )

    with_agent({"/files/browse": refuse, "/usage/f/t": refuse}, test)


def test_a_download_is_never_rendered() -> None:
    async def test(_agents: AgentProxy, client: Client) -> None:
        for _ in range(DOWNLOADS_MAX + 1):
            async with client.get("/download", params=TASK) as answer:
                assert (answer.status, await answer.read()) == (200, DATA)
                assert answer.content_type == "application/octet-stream"
                assert answer.headers["X-Content-Type-Options"] == "nosniff"
                name = answer.headers["Content-Disposition"]
                assert name == "attachment; filename*=UTF-8''a%20b.txt"

    with_agent({"/files/download": download}, test)


def test_a_download_that_breaks_off_does_not_look_complete() -> None:
    async def test(_agents: AgentProxy, client: Client) -> None:
        async with client.get("/download", params=TASK) as answer:
            with pytest.raises(ClientPayloadError):
                await answer.read()

    with_agent({"/files/download": cut_off}, test)


def test_files_are_only_for_clients_with_the_permission_to_read_them() -> None:
    developer = Principal(IdentityKind.USER, "bob", Grant(Level.DEVELOPER))

    async def test(agents: AgentProxy, _client: Client) -> None:
        with acting_for(developer), pytest.raises(AgentUnavailable, match="permission logs only"):
            await agents.directory(TASK)
        agents._registry.frameworks[FRAMEWORK] = owned_by("bob")
        with acting_for(developer):
            assert (await agents.directory(TASK))["left_off"] == 7

    with_agent({"/files/browse": browse}, test)


def test_agents_learn_for_whom_a_master_asks(tmp_path: Path) -> None:
    """They know whose launch it is: the registry may have another job of that name by now."""
    asked: list[tuple[str | None, str | None]] = []

    async def note(request: web.Request) -> web.StreamResponse:
        asked.append((request.headers.get(ON_BEHALF_OF), request.headers.get(ASKED_FROM)))
        return await browse(request)

    async def test(agents: AgentProxy, _client: Client) -> None:
        AccessLog(tmp_path).begin_call("10.0.0.7")
        operator = Principal(IdentityKind.USER, "olga", Grant(Level.OPERATOR))
        for principal in (operator, replace(operator, has_password=True)):
            with acting_for(principal):
                await agents.directory(TASK)

    with_agent({"/files/browse": note}, test)
    assert asked == [("olga", "10.0.0.7"), (None, None)]


@pytest.mark.parametrize(
    "names", [{"framework_id": "f/executors/u/latest"}, {"framework_id": "jobs", "id": "t"}]
)
def test_ids_cannot_lead_to_another_sandbox(names: dict[str, str]) -> None:
    agents = AgentProxy(RegistryState())
    with pytest.raises(AgentUnavailable, match="no such task"):
        agents.build_file_query({**TASK, **names})

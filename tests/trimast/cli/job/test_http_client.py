"""Requests over HTTP have the guarantees of `JobClient`, which takes over in case of trouble."""

import asyncio
import socket
from collections.abc import Awaitable, Callable
from typing import Any

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from tests.trimast.framework.fake_master import FakeMaster, run
from tests.trimast.jobs.test_client import Jobs, leader
from trimast.cli.connection import Masters
from trimast.cli.errors import Failed
from trimast.cli.job.http_client import HttpJobClient
from trimast.jobs.description import new_name

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]
NAME = new_name("web")
WEB = {"name": NAME, "command": ["web"]}


async def healthy(_request: web.Request) -> web.Response:
    return web.json_response({})


def asked(ask: Callable[[HttpJobClient], Any], handler: Handler, jobs: Jobs) -> Any:
    """The result of `ask`, if the masters answer with `handler` over HTTP and `jobs` over gRPC."""
    results: list[Any] = []

    async def story() -> None:
        master, app = FakeMaster(), web.Application()
        master.jobs = jobs
        app.router.add_get("/health", healthy)
        app.router.add_route("*", "/{path:.*}", handler)
        async with master, TestServer(app) as server:
            ports = {"frozen": frozen.getsockname()[1], "m1": server.port}
            http = {name: f"127.0.0.1:{port}" for name, port in ports.items()}
            masters = Masters((master.address,), 10, http=http)

            def block() -> None:
                with HttpJobClient(masters) as client:
                    results.append(ask(client))

            await asyncio.to_thread(block)

    # The first master is frozen: the kernel accepts its connections, but it never responds.
    with socket.create_server(("127.0.0.1", 0)) as frozen:
        run(story())
    return results[0]


def test_a_submission_that_was_answered_is_not_sent_again() -> None:
    async def handler(request: web.Request) -> web.Response:
        name = (await request.json())["name"]
        return web.json_response({"name": name, "has_ended": False, "warnings": ["why"]})

    jobs = leader()
    answer = asked(lambda client: client.submit(WEB), handler, jobs)
    assert answer == {"name": NAME, "has_ended": False, "warnings": ["why"]}
    assert jobs.received == []


@pytest.mark.parametrize("is_carried_out", [True, False])
def test_a_submission_without_an_answer_is_sent_again_if_nothing_was_done(
    is_carried_out: bool,
) -> None:
    jobs = leader()

    async def handler(request: web.Request) -> web.Response:
        if is_carried_out:
            jobs.states[NAME] = "running"
        assert request.transport is not None
        request.transport.abort()
        return web.Response()

    assert asked(lambda client: client.submit(WEB), handler, jobs)["name"] == NAME
    assert jobs.received == ([] if is_carried_out else [f"submit {NAME}"])


def test_what_made_a_leader_fail_is_not_sent_again() -> None:
    async def handler(_request: web.Request) -> web.Response:
        return web.json_response({"error": "m1 failed with it"}, status=500)

    jobs = leader()
    with pytest.raises(Failed, match="m1 failed with it"):
        asked(lambda client: client.submit(WEB), handler, jobs)
    assert jobs.received == []


def test_a_follower_names_the_leader() -> None:
    async def handler(request: web.Request) -> web.Response:
        if "localhost" in request.headers["Host"]:
            return web.json_response({"jobs": [{"name": "web"}]})
        location = f"http://localhost:{request.url.port}{request.path_qs}"
        return web.Response(status=307, headers={"Location": location})

    rows = asked(lambda client: client.list_jobs(completed=True), handler, leader())
    assert rows == [{"name": "web"}]


@pytest.mark.parametrize("status", [403, 503])
def test_the_full_client_explains_refusals(status: int) -> None:
    async def handler(_request: web.Request) -> web.Response:
        return web.json_response({"error": "no"}, status=status, headers={"Retry-After": "1"})

    jobs = leader()
    jobs.states["web"] = "running"
    shown = asked(lambda client: client.show("web"), handler, jobs)
    assert shown["job"]["state"] == "running"
    assert asked(lambda client: client.submit(WEB), handler, jobs)["name"] == NAME
    assert jobs.received == [f"submit {NAME}"]

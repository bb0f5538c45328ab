"""An HTTP server with the routes of a test, and a client for it."""

import json
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from typing import Any

import aiohttp
from aiohttp import web
from prometheus_client import CollectorRegistry
from yarl import URL

from tests.harness.callers import authenticate_as
from trimast.agent.runtime.usage import TaskUsage
from trimast.auth.principal import ANYBODY
from trimast.mesos.json_pieces import json_pieces
from trimast.mesos.renderer import Renderer
from trimast.net.server.http_server import HttpServer, new_application

Get = Callable[[str], "aiohttp.client._RequestContextManager"]


@asynccontextmanager
async def showing(add: Callable[[web.Application], None]) -> AsyncIterator[Get]:
    """Yield a function that requests a path, exactly as it is written."""
    app = new_application()
    authenticate_as(app, ANYBODY)
    add(app)
    server = HttpServer(app, host="127.0.0.1", port=0)
    await server.start()
    try:
        async with aiohttp.ClientSession() as session:
            yield lambda path: session.get(
                URL(f"http://{server.address}{path}", encoded=True), allow_redirects=False
            )
    finally:
        await server.stop()


def giving_way() -> Renderer:
    """Return a renderer that lets other work run after each piece."""
    return Renderer(CollectorRegistry(), "agent", slice_s=0.0, rest_s=0.0)


def whole(document: Any) -> Any:
    """Render a document completely, and parse it as a client would."""
    return json.loads("".join(json_pieces(document)))


USED = TaskUsage(1.5, 0.5, 0.25, 100, 400, 200, 300, 3, 5.0)

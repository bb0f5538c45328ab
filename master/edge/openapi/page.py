"""Serves `GET /openapi.json`: the description of the HTTP API of masters."""

from collections.abc import Mapping
from typing import Any

from aiohttp import web

from master.edge.openapi.answers import SCHEMAS
from master.edge.openapi.operations import OPENAPI_PATH, PATHS
from trimast.model.version import VERSION

ABOUT = """Jobs, monitoring and certificates. docs/jobs.md explains jobs.

Masters also serve the Mesos API, which is not described here: see docs/mesos-compatibility.md."""


def description() -> Mapping[str, Any]:
    return {
        "openapi": "3.1.0",
        "info": {"title": "Trimast", "version": VERSION, "description": ABOUT},
        "paths": PATHS,
        "components": {"schemas": SCHEMAS},
    }


def add_openapi_route(app: web.Application) -> None:
    document = description()

    async def show(_request: web.Request) -> web.Response:
        return web.json_response(document)

    app.router.add_get(OPENAPI_PATH, show)

"""Responds to requests for files, which masters do not serve."""

from collections.abc import Mapping
from typing import Any, Final

from aiohttp import web

from trimast.edge.mesos.calls import Refusal
from trimast.edge.mesos.endpoints import add_endpoint, json_response
from trimast.edge.mesos.facts import MASTER

WITHOUT_FILES: Final = ("/files/browse", "/files/download", "/files/read")
NO_FILES: Final = "Masters serve no files: they log to standard error"
_NOTHING: Final[Mapping[str, Any]] = {}


def add_file_routes(app: web.Application) -> None:
    async def no_files(_request: web.Request) -> web.StreamResponse:
        raise Refusal(404, NO_FILES)

    async def paths(request: web.Request) -> web.StreamResponse:
        return await json_response(request, _NOTHING)

    for path in WITHOUT_FILES:
        add_endpoint(app, MASTER, path, no_files)
    add_endpoint(app, MASTER, "/files/debug", paths)
